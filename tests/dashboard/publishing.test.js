// One form publishes ports and private services. What looks closed is closed, and rules that never apply are named first.
const { once } = require('node:events');
const net = require('node:net');
const { api, assert, axe, cluster, ctl, open, screenshot, submit, test, until, visit } = require('./harness');
const { fill, press, splitWords } = require('./support/forms');
const { freePort } = require('./support/processes');

const SITE = 'lab/office';
const LOCK = 'M5 11h14v10H5z';

const find = name => api('GET', `/org/lab/resource/${name}`);
const accessOf = async name => api('GET', `/resource/${(await find(name)).resourceId}/access`);
const remove = async name => api('DELETE', `/resource/${(await find(name)).resourceId}`);

async function inspect(page, name) {
  await screenshot(page, name);
  await axe(page);
}

/** Returns the text of an application's tile, and whether it has a lock. */
async function tile(page, name) {
  await visit(page, '/');
  const item = page.locator('li.app', { hasText: name });
  return { text: await item.innerText(), hasLock: (await item.innerHTML()).includes(LOCK) };
}

/** Returns the first bytes that a port sends, or nothing if it refuses. */
function greeting(port) {
  return new Promise(resolve => {
    const socket = net.connect(port, cluster.nodes[0].address);
    socket.once('data', data => (resolve(String(data)), socket.destroy()));
    socket.on('error', () => resolve('')).on('close', () => resolve(''));
  });
}

async function service(context, text) {
  const server = net.createServer(socket => socket.on('error', () => {}).end(text)).listen(0, '127.0.0.1');
  await once(server, 'listening');
  context.after(() => server.close());
  return `127.0.0.1:${server.address().port}`;
}

test('one form publishes a game server, and one an SSH port that only the VPN reaches', async context => {
  const [page, member] = [await open('org-administrator'), await open('member')];
  const port = await freePort();
  const game = { Name: 'Blocks', 'Host name': 'blocks.lab.test', Site: SITE, Kind: 'tcp', address: await service(context, 'game'), port };
  await visit(page, '/resources/new');
  await fill(page.locator('form.change'), { ...game, access: 'public' });
  await inspect(page, 'publish-game-form');
  const { command } = await submit(page, '/resources/new', { ...game, access: 'public' });
  assert.match(command, new RegExp(`--to tcp://127.0.0.1:\\d+ --port ${port} --public`));
  assert.match(await page.innerText('main'), new RegExp(`Connect to blocks.lab.test:${port}`));
  assert.equal(await page.getByRole('link', { name: 'Open', exact: true }).count(), 0);
  assert.doesNotMatch(await page.innerText('main'), /certificate|Redirects|Compress/);
  await inspect(page, 'publish-game');
  await until('the game answers', async () => (await greeting(port)) === 'game');

  const ssh = { Name: 'Shell', 'Host name': 'shell.lab.test', Site: SITE, address: `tcp://${await service(context, 'SSH-2.0')}`, port: 22 };
  await submit(page, '/resources/new', { ...ssh, access: 'vpn' });
  assert.match(await visit(page, '/resources/lab/shell'), /Through the VPN, connect to shell\.lab\.test:22/);
  await inspect(page, 'publish-ssh');
  const { ports, privatePorts } = await find('shell');
  assert.deepEqual([ports, privatePorts, (await accessOf('shell')).access], [[], ['22/tcp'], 'protected']);

  const [blocks, shell] = [await tile(page, 'Blocks'), await tile(page, 'Shell')];
  assert.match(blocks.text, /is open to anyone/);
  assert.match(shell.text, /shell\.lab\.test:22[^]*Members; 22\/tcp is only in the VPN/);
  assert.deepEqual([blocks.hasLock, shell.hasLock], [false, true]);
  await inspect(page, 'publish-tiles');
  assert.match(await visit(member, '/applications'), new RegExp(`blocks.lab.test:${port}[^]*shell.lab.test:22`));
  await inspect(member, 'publish-launcher');

  // A sign-in does not protect the port, and neither the form nor the tile says that it does.
  assert.match(await visit(page, '/resources/lab/blocks/access/people'), /These ports stay open without a sign-in/);
  await submit(page, '/resources/lab/blocks/access/people', { 'All members of lab': true });
  assert.equal((await tile(page, 'Blocks')).hasLock, false);

  await submit(page, '/resources/lab/shell/targets/new', { Site: SITE, address: '127.0.0.1:2222', publicPort: 22 });
  assert.ok((await find('shell')).onlyPorts, 'an address without a scheme became a web target');
  await Promise.all(['blocks', 'shell'].map(remove));
});

test('a port is closed to strangers unless the form says otherwise, and its command and file do the same', async context => {
  const page = await open('org-administrator', { javaScript: false });
  const port = await freePort();
  const values = { 'Host name': 'club.lab.test', Site: SITE, Kind: 'tcp', address: await service(context, 'club'), port };
  const { command, file } = await submit(page, '/resources/new', values);
  const { accessSummary } = await accessOf('club-lab-test');
  assert.deepEqual(accessSummary.ports, [{ ports: [`${port}/tcp`], private: false, strangers: 'nothing', networks: [], people: true }]);
  assert.equal(await greeting(port), '');
  await remove('club-lab-test');
  for (const line of command.split('\n')) await ctl(...splitWords(line).slice(1));
  assert.deepEqual((await accessOf('club-lab-test')).accessSummary, accessSummary, command);
  const { changes } = JSON.parse(await ctl('--output', 'json', 'apply', '-f', '-', '--adopt', '--dry-run', { input: file }));
  assert.deepEqual(changes.flatMap(({ fields }) => fields.map(({ field }) => field)).filter(field => field !== 'manifest'), [], file);
  await remove('club-lab-test');
});

test('the form fits on one screen, and shows only what applies, also without a script', async () => {
  const page = await open('org-administrator', { javaScript: false });
  await page.setViewportSize({ width: 1280, height: 800 });
  await visit(page, '/resources/new');
  const { y, height } = await page.getByRole('button', { name: 'Publish the application' }).boundingBox();
  assert.ok(y + height <= 800, `the button ends at ${y + height} px`);
  const parts = { port: 'Port for visitors', certificate: 'provides a certificate', admission: 'allow their network' };
  for (const [values, expected] of [
    [{ kind: 'web', access: 'members' }, ['certificate']],
    [{ kind: 'tcp', access: 'members' }, ['port', 'admission']],
    [{ kind: 'udp', access: 'public', port: 5353 }, ['port']],
    // A value would cause an error, so its field stays.
    [{ kind: 'web' }, ['port', 'certificate']],
  ]) {
    await fill(page.locator('form.change'), values);
    const text = await page.innerText('form.change');
    assert.deepEqual(Object.keys(parts).filter(part => text.includes(parts[part])), expected, JSON.stringify(values));
  }
  await screenshot(page, 'publish-form');
});

test('an error keeps the PIN in the browser, and a wrong address is questioned with it', async () => {
  const page = await open('org-administrator');
  const values = { 'Host name': 'kept.acme.test', Site: SITE, address: `127.0.0.1:${await freePort()}`, access: 'pin', PIN: '731905' };
  const [form, pin] = [page.locator('form.change'), page.getByLabel('PIN', { exact: true })];
  const send = () => press(page, form.locator('p.row > button:not([name])'));
  await visit(page, '/resources/new');
  await fill(form, values);
  await send();
  assert.match(await page.innerText('[role=alert]'), /Nothing was saved yet/);
  assert.equal((await send()).status, 403);
  assert.equal(await pin.inputValue(), '731905');
  assert.doesNotMatch(await page.content(), /731905|was emptied/);
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);
  await fill(form, { 'Host name': 'kept.lab.test', address: `127.0.0.1:${cluster.hello.port}` });
  await send();
  assert.equal((await accessOf('kept-lab-test')).pin, true);
  await remove('kept-lab-test');
});

test('a rule that would never apply, or would admit everyone, is questioned first', async () => {
  const page = await open('org-administrator');
  const base = '/resources/lab/notebook/access';
  await submit(page, '/resources/new', { Name: 'Notebook', 'Host name': 'notebook.lab.test', Site: SITE, address: `127.0.0.1:${cluster.hello.port}` });
  const add = (values, fails) => submit(page, `${base}/rules/new`, values, { preview: false, fails });
  assert.match((await add({ action: 'allow' })).error, /Anyone can open all of notebook\.lab\.test/);
  assert.match((await add({ 'Value 1': '/admin', 'Value 2': '/config' }, true)).error, /no request matches all its conditions/);
  assert.deepEqual((await accessOf('notebook')).rules, {});

  await add({ 'Value 1': '/api', action: 'allow' });
  assert.deepEqual((await accessOf('notebook')).warnings, []);
  assert.match((await add({ 'Value 1': '/api/admin' }, true)).error, /never applies: the rule "10 allow path \/api\/\*" comes first/);
  await inspect(page, 'rule-hidden');
  await press(page, page.getByRole('button', { name: 'Save with rule 20 before rule 10' }));
  assert.deepEqual((await accessOf('notebook')).rules, { 5: 'deny path /api/admin/*', 10: 'allow path /api/*' });
  assert.match(await visit(page, base), /\/api is open to anyone/);
  assert.doesNotMatch(await page.innerText('.verdict'), /only/i);
  await inspect(page, 'access-partly-open');
  const { text, hasLock } = await tile(page, 'Notebook');
  assert.match(text, /Members; \/api is open to anyone/);
  assert.equal(hasLock, false);
  await remove('notebook');
});
