// Runs oidc-provider, a certified provider that follows the specifications strictly.
// Arguments: port, redirect address, certificate, key, and a file with the users, which is read for each request.
const fs = require('node:fs');
const https = require('node:https');

const [port, redirect, certificate, key, users] = process.argv.slice(2);

import(require.resolve('oidc-provider')).then(({ default: Provider }) => {
  const provider = new Provider(`https://localhost:${port}`, {
    clients: [
      {
        client_id: 'pangolin',
        client_secret: 's3cret-of-the-lab',
        redirect_uris: [redirect],
        grant_types: ['authorization_code', 'refresh_token'],
      },
    ],
    claims: { email: ['email', 'email_verified'], profile: ['name'], groups: ['groups'] },
    rotateRefreshToken: true,
    findAccount: (_, sub) => {
      const claims = JSON.parse(fs.readFileSync(users, 'utf8'))[sub];
      return claims && { accountId: sub, claims: () => ({ sub, ...claims }) };
    },
  });
  const tls = { cert: fs.readFileSync(certificate), key: fs.readFileSync(key) };
  https.createServer(tls, provider.callback()).listen(port, '127.0.0.1', () => console.log('Listening on', port));
});
