// People, roles, API keys, devices, identity providers and the mail server.
const { execFileSync } = require('node:child_process');
const path = require('node:path');
const { api, assert, axe, cluster, createUser, ctl, open, screenshot, submit, test, visit } = require('./harness');
const { mailServer } = require('./support/mail');
const { providerServer } = require('./support/provider');
const { createCertificate, listen } = require('./support/servers');

const secretOf = page => page.locator('.copy code').first().textContent();
const findUser = async email => (await api('GET', `/user-summaries?search=${email}`)).users[0];
const credentialsOf = async userId => (await api('GET', `/user/${userId}`)).account.credentials;

test('a person is invited, gets roles, and is suspended, resumed and removed', async () => {
  const page = await open('administrator');
  assert.match((await submit(page, '/roles/new', { Name: 'editors', Organisation: 'lab' })).command, /role create editors --org lab$/);
  const role = new URL(page.url()).pathname;
  const invited = await submit(page, '/people/invite', { email: 'pat@example.com', Name: '<script>Pat', memberships: ['lab/editors'] });
  assert.deepEqual(invited.command.split('\n').slice(1), [
    'pangolinctl user assign pat@example.com --org lab --role editors',
    'pangolinctl user invite pat@example.com',
  ]);
  assert.match(await secretOf(page), /\/set-password\//);
  await submit(page, '/people/invite', { email: 'pat@example.com' }, { fails: true });
  assert.equal(await page.locator('[name=email]').getAttribute('aria-invalid'), 'true');
  await screenshot(page, 'people-invite');
  const { userId, memberships } = await findUser('pat@');
  assert.deepEqual(memberships.map(own => own.roles), [['editors']]);
  assert.match(await visit(page, '/people?q=PAT'), /<script>Pat\s+can't sign in yet\s+lab: editors/);
  await axe(page);
  assert.match(await visit(page, role), /pat@example.com/);
  await screenshot(page, 'people-role');

  const person = `/people/${userId}`;
  const { linkId } = (await api('GET', '/account-links')).links.find(link => link.userId === userId);
  await submit(page, `/people/links/${linkId}/revoke`);
  assert.deepEqual(await credentialsOf(userId), []);
  await submit(page, `${person}/link`);
  assert.equal((await credentialsOf(userId))[0].kind, 'link');
  assert.equal((await submit(page, `${person}/edit`, { viewer: true })).command, 'pangolinctl user update pat@example.com --viewer true');
  await submit(page, `${role}/edit`, { viewers: true });
  assert.equal((await api('GET', role.replace('roles', 'role'))).viewers, true);
  assert.match((await submit(page, `${person}/roles`, { memberships: ['acme'] })).command, /acme --no-roles\n.* unassign .* lab$/);
  await submit(page, `${person}/suspend`);
  const changed = await findUser('pat@');
  assert.deepEqual([changed.viewer, changed.suspended, changed.memberships.map(own => own.orgId)], [true, true, ['acme']]);
  await visit(page, '/people');
  await screenshot(page, 'people');
  await submit(page, `${person}/resume`);
  assert.equal((await findUser('pat@')).suspended, false);
  await submit(page, `${person}/remove`, { _confirmation: 'pat@example.com' });
  assert.equal(await findUser('pat@'), undefined);
  await visit(page, '/roles');
  await screenshot(page, 'people-roles');
  await submit(page, `${role}/remove`);
  await assert.rejects(api('GET', role.replace('roles', 'role')), { status: 404 });
});

test('devices, tokens, sessions and the second factor of a person can be managed', async () => {
  const [{ userId, email }, page] = [await createUser('member'), await open('administrator')];
  const person = `/people/${userId}`;
  const token = await submit(page, `${person}/tokens/new`, { Name: 'laptop', host: 'hello.lab.test' });
  assert.match(token.command, /--name laptop --resource hello.lab.test --for 90d$/);
  assert.match(await secretOf(page), /^pgtok/);
  await submit(page, '/devices/new', { email, name: 'phone' });
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('link', { name: /^Download/ }).click()]);
  const file = path.join(cluster.directory, download.suggestedFilename());
  await download.saveAs(file);
  assert.match(String(execFileSync('openssl', ['pkcs12', '-in', file, '-nokeys', '-passin', 'stdin'], { input: await secretOf(page) })), /phone/);
  await screenshot(page, 'people-device');
  assert.match(await visit(page, person), /laptop \(only hello.lab.test\)/);
  await axe(page);
  await screenshot(page, 'people-person');
  assert.match(await visit(page, `/devices?q=${email}`), /phone/);
  await screenshot(page, 'people-devices');

  const idOf = async kind => (await credentialsOf(userId)).find(own => own.kind === kind).credentialId;
  await submit(page, `/devices/${(await idOf('device')).replace('device-', '')}/revoke`);
  await submit(page, `${person}/credentials/${await idOf('token')}/remove`);
  await submit(page, `${person}/sign-out`);
  assert.deepEqual((await api('GET', `/user/${userId}/sessions`)).sessions, []);
  await submit(page, `${person}/reset`);
  assert.deepEqual((await credentialsOf(userId)).map(own => own.kind), ['password']);

  const own = `/people/${(await findUser('administrator@example.com')).userId}`;
  for (const form of ['suspend', 'credentials/password/remove']) assert.match(await visit(page, `${own}/${form}`), /You lock yourself out/);
  await screenshot(page, 'people-lockout');
});

test('the administrator of an organisation manages its keys, authorities and requirements, and sees no other', async () => {
  await api('PUT', '/org', { orgId: 'guild' });
  const page = await open(await createUser('org-administrator', { org: 'guild' }), { javaScript: false });
  assert.match((await submit(page, '/keys/new', { Name: 'deploy' })).command, /key create deploy --org guild --read-only --expires 365d$/);
  const id = (await secretOf(page)).split('.')[0];
  assert.match(await page.innerText('main'), /--key-file api\.key --ca-file ca\.pem/);
  await screenshot(page, 'people-key');
  const { scope, readOnly } = await api('GET', `/api-key/${id}`);
  assert.deepEqual([scope, readOnly], [{ org: 'guild' }, true]);

  const authorities = () => api('GET', '/org/guild/device-authorities');
  const { cert, key } = createCertificate('Guild CA', true);
  await submit(page, '/devices/authorities/guild/edit', { certificates: key + cert });
  await submit(page, '/devices/authorities/guild/revoke', { certificate: createCertificate('laptop', false).cert });
  assert.deepEqual([(await authorities()).authorities.length, (await authorities()).revoked.length], [1, 1]);
  const rules = await submit(page, '/identity/organisations/guild', { secondFactor: true, sessionLimitSeconds: '12 hours' });
  assert.equal(rules.command, 'pangolinctl org sign-in guild --second-factor true --session-limit 12h');
  assert.equal((await api('GET', '/org/guild/sign-in')).sessionLimitSeconds, 43_200);

  for (const tab of ['people', 'roles', 'keys', 'devices', 'identity']) {
    assert.doesNotMatch(await visit(page, `/${tab}`), /\blab\b|acme|\sadministrator@|Invite|Add a|whole cluster/);
    await screenshot(page, `people-org-${tab}`);
  }
  await visit(page, `/people/${(await findUser('administrator@example.com')).userId}`, 403);
  await submit(page, '/devices/authorities/guild/remove');
  assert.deepEqual((await authorities()).authorities, []);
  await submit(page, `/keys/${id}/revoke`);
  await assert.rejects(api('GET', `/api-key/${id}`), { status: 404 });
});

test('the form of a provider completes its redirect URI, and answers without commands', async context => {
  const [certificate, page] = [createCertificate('provider', false), await open()];
  await visit(page, '/identity/new-provider');
  await page.getByLabel('Short name').fill('basic');
  assert.match(await page.innerText('.record code'), /\/sign-in\/from\/basic$/);
  const values = { providerId: 'basic', name: 'Basic', clientId: 'pangolin', clientSecret: 'top-secret', domains: 'basic.example', roots: certificate.cert };
  const add = (port, fails) => submit(page, '/identity/new-provider', { ...values, issuer: `https://127.0.0.1:${port}` }, { preview: false, fails });
  const plain = await listen(context, require('node:http').createServer());
  assert.match((await add(plain, true)).error, /this port does not use TLS/);

  const server = providerServer(certificate, { canLogOut: false });
  const drop = request => request.url === '/token' && request.socket.destroy();
  const port = await listen(context, server.prependListener('request', drop));
  assert.doesNotMatch((await add(port, true)).error, /rustls|secret/);
  server.off('request', drop);
  await add(port, false);
  context.after(() => ctl('provider', 'delete', 'basic', '--yes'));
  assert.match(await page.innerText('main'), /for up to 12 h[^(]*, unless you also suspend them in the cluster\./);
});

test('an identity provider is added, changed and removed', async context => {
  const certificate = createCertificate('provider', false);
  const issuer = `https://127.0.0.1:${await listen(context, providerServer(certificate))}`;
  const page = await open('administrator');
  const read = async () => (await api('GET', '/identity-providers')).identityProviders.find(known => known.providerId === 'corp');
  const values = { providerId: 'corp', name: 'Corp', issuer, clientId: 'pangolin', clientSecret: 'top-secret', domains: 'corp.example' };
  const { command } = await submit(page, '/identity/new-provider', { ...values, roots: certificate.cert });
  assert.ok(command.includes('--client-secret-file SECRET_FILE') && !command.includes('top-secret'), command);
  assert.match((await submit(page, '/identity/new-provider', values, { fails: true })).error, /provider with this name exists/);
  await screenshot(page, 'people-provider-new');

  const provider = '/identity/providers/corp';
  assert.equal((await submit(page, `${provider}/edit`, { orgId: 'acme' })).command, 'pangolinctl provider set corp --create-accounts acme');
  await submit(page, `${provider}/roles/new`, { Value: 'it', Role: 'acme/Admin' });
  const { orgId, roleNames, roles, redirectUrl } = await read();
  assert.deepEqual([orgId, roleNames], ['acme', ['acme/Admin']]);
  assert.ok((await visit(page, provider)).includes(redirectUrl));
  await axe(page);
  await screenshot(page, 'people-provider');
  await submit(page, `${provider}/roles/remove?claim=groups&value=it&role=${roles[0].roleId}`);
  assert.deepEqual((await read()).roles, []);

  const resources = { direct: { host: 'direct.lab.test', access: { sign_in: { members: true } } } };
  await api('PUT', '/org/lab/manifest/direct', { version: 1, manifest: 'direct', org: 'lab', resources });
  assert.match((await submit(page, '/resources/lab/direct/edit', { signInProvider: 'corp' })).command, /--sign-in-provider corp/);
  const visitor = await open(null);
  const started = visitor.waitForResponse(/sign-in\/with\/corp.*fragment=stored/);
  await visitor.goto(`${cluster.url('direct.lab.test')}/a#b`, { waitUntil: 'commit' });
  assert.ok((await started).headers().location.startsWith(`${issuer}/authorize`));
  await visitor.close();
  await api('DELETE', '/org/lab/manifest/direct');
  await submit(page, `${provider}/remove`, { _confirmation: 'corp' });
  assert.equal(await read(), undefined);
});

test('the mail server is set, tested, used for an invitation, and removed', async context => {
  const [lines, { cert }] = [[], createCertificate('mail', true)];
  const port = await listen(context, mailServer(lines));
  const page = await open('administrator');
  const server = { Server: '127.0.0.1', Port: String(port), Encryption: 'None', Sender: 'Lab <lab@example.com>', roots: cert };
  assert.match((await submit(page, '/identity/mail/edit', server)).command, /^pangolinctl mail set 127.0.0.1 --port \d+ --encryption none/);
  await submit(page, '/identity/mail/test', { Recipient: 'ops@example.com' });
  await screenshot(page, 'people-identity');
  await submit(page, '/people/invite', { email: 'kim@example.com', delivery: 'mail' }, { preview: false });
  assert.deepEqual(lines.filter(line => line.startsWith('RCPT')), ['RCPT TO:<ops@example.com>', 'RCPT TO:<kim@example.com>']);

  const oauth = { user: 'lab', 'Token URL': `https://127.0.0.1:${port}/token`, 'Client ID': 'id', 'Client secret': 'secret' };
  assert.match((await submit(page, '/identity/mail/oauth', oauth)).error, /Nothing was saved yet.*test of the mail server/);
  await submit(page, '/identity/mail/oauth', oauth, { here: true, preview: false });
  const stored = await api('GET', '/mail-server');
  assert.deepEqual([stored.port, stored.oauth.clientId, stored.roots], [port, 'id', cert]);
  await submit(page, '/identity/mail/remove');
  assert.equal((await api('GET', '/mail-server')).host, null);
});
