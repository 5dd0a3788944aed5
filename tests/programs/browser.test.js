// Chromium with Windows authentication and with a service worker.
const assert = require('node:assert/strict');
const { X509Certificate, createHash } = require('node:crypto');
const dgram = require('node:dgram');
const { once } = require('node:events');
const http = require('node:http');
const { after, before, test } = require('node:test');
const tls = require('node:tls');
const { chromium } = require('playwright-core');
const { until } = require('../dashboard/support/processes');
const { setHttp3, start } = require('./support');

/** The second message of NTLM, with Unicode and without information about the target. */
const CHALLENGE = Buffer.from('4e544c4d53535000020000000000000030000000018200000123456789abcdef00000000000000000000000030000000', 'hex');
const WORKER = `oninstall = event => event.waitUntil(caches.open('app').then(cache => cache.add('/')));
  onfetch = event => event.request.mode === 'navigate' && event.respondWith(caches.match('/'));`;
let cluster, browser;

async function serve(name, respond, options) {
  const server = http.createServer((request, response) => respond(request, response.setHeader('content-type', 'text/html')));
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  await cluster.publish(name, `http://127.0.0.1:${server.address().port}`, options);
  return cluster.url(`${name}.real.test`);
}

before(async () => {
  cluster = await start();
  const socket = tls.connect({ host: cluster.node.address, port: cluster.ports.https, servername: cluster.controlHost, rejectUnauthorized: false });
  await once(socket, 'secureConnect');
  const key = new X509Certificate(socket.getPeerCertificate().raw).publicKey.export({ type: 'spki', format: 'der' });
  socket.destroy();
  const args = [
    `--host-resolver-rules=MAP *.real.test ${cluster.node.address}, MAP * ~NOTFOUND`,
    `--ignore-certificate-errors-spki-list=${createHash('sha256').update(key).digest('base64')}`,
    // Naming another port permits QUIC with a private authority. The real one still depends on Alt-Svc.
    '--origin-to-force-quic-on=ntlm.real.test:1',
    '--no-proxy-server',
  ];
  browser = await chromium.launch({ executablePath: '/usr/bin/chromium', args });
});

after(() => browser?.close());

test('NTLM works in a browser that has used HTTP/3', async () => {
  const url = await serve('ntlm', ({ url, headers, socket }, response) => {
    const step = Buffer.from(headers.authorization?.slice(5) ?? '', 'base64')[8];
    if (step === 1 || (step === 3 && socket.step === 1)) socket.step = step;
    if (url !== '/private' || socket.step === 3) return response.end(`page ${url}`);
    response.writeHead(401, { 'www-authenticate': step === 1 ? `NTLM ${CHALLENGE.toString('base64')}` : ['Negotiate', 'NTLM'] }).end();
  });
  const page = await browser.newPage({ httpCredentials: { username: 'ada', password: 'secret' } });
  const protocol = () => page.evaluate(() => performance.getEntriesByType('navigation')[0].nextHopProtocol);
  await until('HTTP/3', async () => (await page.goto(url).then(protocol)) === 'h3');
  for (const path of ['/private', '/', '/', '/private']) {
    await page.goto(url + path);
    assert.equal(await page.innerText('body'), `page ${path}`);
  }
});

test('people sign in again and sign out although a service worker answers from its cache', async () => {
  const url = await serve('cached', ({ url }, response) => {
    if (url === '/worker.js') return response.setHeader('content-type', 'text/javascript').end(WORKER);
    response.end(`<h1>Notes</h1><script>navigator.serviceWorker.register('/worker.js')</script>`);
  }, '--pin');
  const { userId } = await cluster.api('PUT', '/user', { email: 'ada@example.com', name: 'Ada', administrator: true });
  await cluster.run('access set cached.real.test --user ada@example.com --no-pin');
  const page = await browser.newPage();
  const enterPassword = () => page.fill('[name=password]', 'a long password').then(() => Promise.all([page.waitForEvent('load'), page.keyboard.press('Enter')]));
  await page.goto((await cluster.api('PUT', `/user/${userId}/link`, {})).url);
  await enterPassword();
  await page.context().clearCookies();

  for (const round of ['first', 'cookies lost', 'signed out']) {
    await page.goto(`${url}/#/list`);
    await page.fill('[name=email]', 'ada@example.com');
    await enterPassword();
    await page.getByText('Notes').waitFor();
    assert.equal(await page.evaluate(() => localStorage.draft), round === 'first' ? undefined : 'kept');
    await page.evaluate(() => (localStorage.draft = 'kept'));
    await until('the worker of the application', async () => (await page.waitForTimeout(3000).then(() => page.goto(url))).fromServiceWorker());
    await page.goto(`${cluster.origin}/sign-out`);
    if (round === 'first') await page.context().clearCookies();
    else await page.getByRole('button', { name: 'Sign out' }).click().then(() => page.waitForURL(/signed-out/));
  }
  const { headers } = await cluster.request('/.pangolin/sign-out', { host: 'cached.real.test' });
  assert.equal(headers.location, `${cluster.origin}/sign-out?host=cached.real.test`);
});

test('join --check only warns if the port for HTTP/3 is not available', async t => {
  const [node, { token }] = [cluster.prepareNode(), await cluster.api('PUT', '/cluster/token', {})];
  await setHttp3(node);
  assert.match(await node.join(token, '--check'), /^ok +from n1 to http3 /m);
  const other = dgram.createSocket('udp4').bind(cluster.ports.https, node.address);
  t.after(() => other.close());
  assert.match(await node.join(token, '--check'), /^warning open http3 /m);
});
