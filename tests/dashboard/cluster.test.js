// Nodes, backups and settings. Changes of the membership and the restore have their own cluster.
const fs = require('node:fs');
const http = require('node:http');
const { once } = require('node:events');
const { api, assert, axe, cluster, emptyCluster, open, screenshot, submit, test, until, visit } = require('./harness');

const mainText = page => page.locator('main').innerText();
const shows = (page, selector, text) => page.locator(selector, { hasText: text }).first().waitFor();

test('the pages show the load, the journal and the backups of all nodes', async () => {
  const page = await open('viewer');
  await visit(page, '/nodes');
  await until('the load of all nodes', async () => (await page.locator('#live-nodes .meter').count()) === 3);
  await shows(page, '#live-nodes tr', /leader.*s ago.*(none|change).*%.*MB/);
  assert.equal(await page.locator('main .button').count(), 0);
  await screenshot(page, 'nodes');
  assert.match(await visit(page, '/nodes/n2'), /If n2 fails.*a second failure/s);
  await screenshot(page, 'node');
  await visit(page, '/nodes/n2/journal?q=node');
  await shows(page, '#live-journal li', 'node');
  await visit(page, '/nodes/n99', 404);
  await visit(page, '/backups');
  await until('the backups of all nodes', async () => (await page.locator('#live-nodes tbody tr').count()) === 3 || !(await page.reload()));
  await screenshot(page, 'backups');
});

test('a node joins, changes its role, and is removed', async () => {
  const own = await emptyCluster('members.test');
  const page = await open('administrator', { on: own });
  const condition = async name => (await own.api('GET', '/nodes/conditions')).nodes.find(({ node }) => node.name === name);

  const hasty = await submit(page, '/settings/cluster/autopilot', { 'autopilot.exchangeAfterS': '1s' }, { fails: true });
  assert.match(await page.locator('.field:has([name$=exchangeAfterS]) .error').innerText(), /at least 5 s/, hasty.error);
  const autopilot = { 'autopilot.stableMs': '100ms', 'autopilot.exchangeAfterS': 'never', 'autopilot.removeAfterS': '7d' };
  const changed = await submit(page, '/settings/cluster/autopilot', autopilot);
  assert.equal(changed.command, 'pangolinctl settings cluster --stable 100ms --exchange-after never --remove-after 7d');
  assert.deepEqual(await own.api('GET', '/cluster/autopilot'), { stableMilliseconds: 100, exchangeAfterSeconds: null, removeAfterSeconds: 604800 });

  assert.equal((await submit(page, '/nodes/add')).command, 'pangolinctl token create --role data --ttl 1h');
  const token = await page.locator('.copy code').first().innerText();
  const host = own.prepareNode();
  // At first, the host announces one of its ports on which it does not listen.
  fs.writeFileSync(host.config, fs.readFileSync(host.config, 'utf8').replace('[peer]\n', `$&advertise = "${host.address}:${own.ports.tunnel}"\n`));
  await assert.rejects(host.join(token, '--check'));
  await shows(page, '#live-ports tr', /peers.*unreachable.*from n1/);
  await screenshot(page, 'node-add-failed');
  await host.writeConfig().join(token, '--check');
  await shows(page, '#live-ports tr', /peers.*reached by n1/);
  await host.join(token);
  await shows(page, '#live-records', 'n2.members.test');
  await host.start();
  await shows(page, '#live-join .done', 'Node serves traffic');
  assert.match(await mainText(page), /has no vote until/);
  assert.equal(await page.locator('.copy code').first().innerText(), token, 'live updates keep the token');
  await screenshot(page, 'node-add-done');
  await axe(page);
  const [used] = (await own.api('GET', '/cluster/tokens')).tokens;
  assert.ok(!(await visit(page, `/nodes/add/${used.tokenId}`)).includes(token));

  assert.equal((await submit(page, '/nodes/n2/promote')).command, 'pangolinctl node promote n2');
  assert.equal((await condition('n2')).raft, 'voter');
  assert.equal((await submit(page, '/nodes/n2/lead')).command, 'pangolinctl leader transfer --to n2');
  await until('the new leader', async () => (await condition('n2')).raft === 'leader');

  await submit(page, '/nodes/n2/capacity', { Weight: '999' }, { fails: true });
  assert.equal(await page.locator('[aria-invalid]').getAttribute('name'), 'weight');
  const capacity = await submit(page, '/nodes/n2/capacity', { Weight: '3', 'Most sites': '40' });
  assert.match(capacity.command, /^pangolinctl settings node \d+ --weight 3 --sites 40$/);
  assert.deepEqual(await condition('n2').then(({ node }) => [node.weight, node.capacity]), [3, 40]);

  assert.match(await visit(page, '/nodes/n2/drain'), /If you then stop it, changes stop/);
  await screenshot(page, 'node-drain');
  assert.equal((await submit(page, '/nodes/n2/drain')).command, 'pangolinctl node drain n2');
  assert.equal((await condition('n2')).node.admin, 'drained');
  await until('the return of the leadership', async () => (await condition('n1')).raft === 'leader');
  assert.equal((await submit(page, '/nodes/n2/undrain')).command, 'pangolinctl node undrain n2');
  assert.equal((await condition('n2')).node.admin, 'active');

  assert.equal((await submit(page, '/nodes/n2/replace', { lifetimeSeconds: '1 day' })).command, 'pangolinctl node replace n2 --ttl 1d');
  assert.match(await mainText(page), /records of the old node.*n2\.members\.test/s);
  const { tokenId } = (await own.api('GET', '/cluster/tokens')).tokens.find(({ replaces }) => replaces === used.usedBy);
  assert.equal((await submit(page, `/nodes/add/${tokenId}/revoke`)).command, `pangolinctl token revoke ${tokenId}`);
  assert.ok((await own.api('GET', '/cluster/tokens')).tokens.every(known => known.tokenId !== tokenId));

  assert.match(await visit(page, '/nodes/n2/remove'), /Only 1 node remains/);
  await screenshot(page, 'node-remove');
  assert.equal((await submit(page, '/nodes/n2/remove', { _confirmation: 'n2' })).command, 'pangolinctl node remove n2');
  assert.match(await mainText(page), /n2 was removed.*n2\.members\.test/s);
  assert.equal(await condition('n2'), undefined);

  // A restore changes all organisations.
  await submit(page, '/settings/hide-checklist');
  assert.equal((await submit(page, '/backups/create')).command, 'pangolinctl backup create');
  assert.doesNotMatch(await page.innerText('.toast'), /Undo/);
  const { revision } = (await own.api('GET', '/node/backups')).backups.findLast(({ kind }) => kind === 'state');
  assert.equal((await submit(page, '/backups/verify')).command, 'pangolinctl backup verify');
  assert.match(await mainText(page), /All backups of n1 can be restored/);
  await own.api('PUT', '/org', { orgId: 'mistake' });
  await submit(page, '/backups/preview', { at: '2001-01-01 10:00' }, { fails: true });
  assert.equal(await page.locator('[aria-invalid]').getAttribute('name'), 'at');
  await visit(page, '/backups');
  const preview = await submit(page, '/backups/preview', { at: revision }, { here: true });
  assert.equal(preview.command, `pangolinctl backup restore --at ${revision} --dry-run`);
  assert.match(await mainText(page), /What the restore changes.*mistake/s);
  await own.api('GET', '/org/mistake');
  await screenshot(page, 'restore');
  const restore = await submit(page, '/backups/restore', { _confirmation: 'restore' }, { here: true });
  assert.equal(restore.command, `pangolinctl backup restore --at ${revision}`);
  assert.match(await mainText(page), /Undo this restore/);
  await assert.rejects(own.api('GET', '/org/mistake'), { status: 404 });
});

test('organisations are managed without JavaScript', async () => {
  const page = await open('administrator', { javaScript: false });
  const path = '/settings/orgs/garage';
  const created = await submit(page, '/settings/new-org', { 'Short name': 'garage', Name: '<b>Garage</b>' });
  assert.equal(created.command, "pangolinctl org create garage --name '<b>Garage</b>'");
  assert.equal(await page.locator('h1').innerText(), '<b>Garage</b>');
  assert.equal((await submit(page, `${path}/rename`, { Name: 'Workshop' })).command, 'pangolinctl org update garage --name Workshop');
  assert.equal((await api('GET', '/org/garage')).name, 'Workshop');
  const before = await api('GET', '/org/garage/limits');
  assert.match((await submit(page, `${path}/limits`, { 'limits.ports': '7', 'limits.firstPort': '2000' })).command, /--ports 7 --first-port 2000$/);
  assert.deepEqual(await api('GET', '/org/garage/limits'), { ...before, ports: 7, firstPort: 2000 });
  assert.equal((await submit(page, `${path}/remove`, { _confirmation: 'garage' })).command, 'pangolinctl org delete garage');
  await assert.rejects(api('GET', '/org/garage'), { status: 404 });
});

test('the administrator of an organisation sees only its limits', async () => {
  const page = await open('org-administrator');
  assert.match(await visit(page, '/settings'), /Objects\s+[\d,]+ of/);
  assert.doesNotMatch(await page.content(), /acme|\/settings\/(alerts|postgres)/);
  await visit(page, '/settings/orgs/acme', 404);
  for (const path of ['/nodes', '/nodes/add', '/backups', '/settings/alerts', '/settings/valkey', '/settings/cluster']) await visit(page, path, 403);
});

test('alert channels are added, tested, changed and removed', async context => {
  const received = [];
  const server = http.createServer((request, response) => {
    received.push(`${request.url} ${request.headers.authorization}`);
    response.end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  context.after(() => server.close().closeAllConnections());
  const channel = async name => (await api('GET', '/alert-channels')).alertChannels.find(({ channelId }) => channelId === name);
  const page = await open('administrator');
  const webhook = { Format: 'json', URL: `http://127.0.0.1:${server.address().port}/s3cr3t`, Token: 's3cr3t' };

  const added = await submit(page, '/settings/alerts/new-webhook', { Name: 'pager', ...webhook });
  assert.equal(added.command, 'pangolinctl alert add pager --webhook json --url-file url.txt --token-file token.txt --severity warning');
  assert.doesNotMatch(await page.content(), /s3cr3t/);
  await screenshot(page, 'alerts');
  assert.match((await submit(page, '/settings/alerts/new-webhook', { Name: 'pager', ...webhook }, { fails: true })).error, /already exists/);
  assert.doesNotMatch(await page.content(), /s3cr3t/);
  assert.equal((await submit(page, '/settings/alerts/pager/test')).command, 'pangolinctl alert test pager');
  assert.ok(received.includes('/s3cr3t Bearer s3cr3t'), received.join());
  await submit(page, '/settings/alerts/pager/edit', { ...webhook, severity: 'critical' });
  assert.equal((await channel('pager')).severity, 'critical');
  assert.equal((await submit(page, '/settings/alerts/pager/remove')).command, 'pangolinctl alert delete pager');
  assert.equal(await channel('pager'), undefined);

  // A mail channel needs a mail server, but no mail has to arrive.
  const hasMail = (await api('GET', '/mail-server')).host;
  if (!hasMail) await api('PUT', '/mail-server', { host: '127.0.0.1', port: server.address().port, encryption: 'none', from: 'alerts@lab.test' });
  const mail = await submit(page, '/settings/alerts/new-mail', { Name: 'desk', recipients: ['ada@lab.test', 'bob@lab.test'] });
  assert.equal(mail.command, 'pangolinctl alert add desk --mail ada@lab.test --mail bob@lab.test --severity warning');
  await submit(page, '/settings/alerts/desk/edit', { severity: 'critical' }, { preview: false });
  assert.deepEqual(await channel('desk').then(({ recipients, severity }) => [recipients.length, severity]), [2, 'critical']);
  await api('DELETE', '/alert-channel/desk');
  if (!hasMail) await api('DELETE', '/mail-server');
});

test('the heartbeat is added, tested and removed', async context => {
  const received = [];
  const server = http.createServer((request, response) => {
    received.push(`${request.method} ${request.url}`);
    response.end('OK');
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  context.after(() => server.close().closeAllConnections());
  const page = await open('administrator');
  assert.match(await visit(page, '/settings/alerts'), /Add a heartbeat/);

  const added = await submit(page, '/settings/heartbeat/edit', { url: `http://127.0.0.1:${server.address().port}/s3cr3t`, intervalSeconds: 120 });
  assert.equal(added.command, 'pangolinctl heartbeat set --url-file url.txt --interval 2m');
  await until('the first call', async () => /Last success/.test(await visit(page, '/settings/alerts')));
  assert.doesNotMatch(await page.content(), /s3cr3t/);
  assert.equal((await submit(page, '/settings/heartbeat/test')).command, 'pangolinctl heartbeat test');
  assert.ok(received.length >= 2 && received.every(line => line === 'GET /s3cr3t'), received.join());
  assert.equal((await submit(page, '/settings/heartbeat/remove')).command, 'pangolinctl heartbeat delete');
  assert.equal((await api('GET', '/heartbeat')).server, null);
});

test('a pasted file gives a service only its own token', async context => {
  const received = new Set();
  const server = http.createServer((request, response) => {
    received.add(request.headers.authorization);
    response.end('OK');
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  context.after(() => server.close().closeAllConnections());
  const page = await open('administrator');
  const fields = { url: `http://127.0.0.1:${server.address().port}/`, token: 'ADMIN_TOKEN=other ZONE=lab.test' };
  assert.match((await submit(page, '/settings/heartbeat/edit', fields, { fails: true })).error, /HEARTBEAT_TOKEN/);

  await submit(page, '/settings/heartbeat/edit', { ...fields, token: `${fields.token} HEARTBEAT_TOKEN="s3cr3t"` });
  assert.match(await page.innerText('main'), /Using the variable HEARTBEAT_TOKEN/);
  await submit(page, '/settings/heartbeat/test');
  await submit(page, '/settings/heartbeat/remove');
  assert.deepEqual([...received], ['Bearer s3cr3t']);
});

for (const name of ['postgres', 'valkey']) {
  const service = cluster.services[name];
  test(`${name} is disconnected and connected`, { skip: !service && `${name} is not installed` }, async () => {
    const [page, path] = [await open('administrator'), `/settings/${name}`];
    assert.equal((await submit(page, `${path}/disconnect`)).command, `pangolinctl ${name} disconnect`);
    await until('the end of the connection', async () => (await api('GET', `/${name}`)).connections.length === 0);
    const { command } = await submit(page, `${path}/connect`, { URL: service.url, Password: service.password });
    assert.match(command, new RegExp(`^pangolinctl ${name} connect \\S+ --password-file password.txt$`));
    assert.equal((await api('GET', `/${name}`)).connections[0].url, service.url);
    await visit(page, path);
    await shows(page, '#live-connections', service.url);
    assert.ok(!(await page.content()).includes(service.password));
    await screenshot(page, name);
  });
}

test('the retention, trusted proxies, and the name and logo are changed', async () => {
  const page = await open('administrator');
  const retention = await api('GET', '/requests/retention');
  await submit(page, '/settings/postgres/retention', { requestLogDays: '0' }, { fails: true });
  assert.equal(await page.locator('[aria-invalid]').getAttribute('name'), 'requestLogDays');
  const { command } = await submit(page, '/settings/postgres/retention', { requestLogDays: '9' });
  assert.equal(command, 'pangolinctl settings cluster --request-log-days 9');
  assert.deepEqual(await api('GET', '/requests/retention'), { ...retention, days: 9 });

  const isTrusted = async () => (await api('GET', '/cluster/proxies')).proxies.some(({ network }) => network === '198.51.100.0/24');
  const trusted = await submit(page, '/settings/cluster/trust-proxy', { Network: '198.51.100.0/24', source: 'x-forwarded-for' });
  assert.equal(trusted.command, 'pangolinctl proxy trust 198.51.100.0/24 --source x-forwarded-for');
  assert.ok(await isTrusted());
  await screenshot(page, 'settings-cluster');
  await page.getByRole('link', { name: 'Remove 198.51.100.0/24' }).click();
  await page.waitForURL(/remove-proxy/);
  assert.equal((await submit(page, '/settings/cluster/remove-proxy', {}, { here: true })).command, 'pangolinctl proxy remove 198.51.100.0/24');
  assert.ok(!(await isTrusted()));

  const alias = `former.${(await api('GET', '/cluster/settings')).zone}`;
  assert.equal((await submit(page, '/settings/cluster/add-alias', { 'Host name': alias })).command, `pangolinctl control-alias add ${alias}`);
  assert.deepEqual((await api('GET', '/control-aliases')).aliases, [alias]);
  await page.getByRole('link', { name: `Remove ${alias}` }).click();
  await page.waitForURL(/remove-alias/);
  assert.equal((await submit(page, '/settings/cluster/remove-alias', {}, { here: true })).command, `pangolinctl control-alias remove ${alias}`);
  assert.deepEqual((await api('GET', '/control-aliases')).aliases, []);

  const [path, before] = ['/settings/branding/edit', await api('GET', '/branding')];
  assert.match((await submit(page, path, { Logo: 'no image' }, { fails: true })).error, /PNG, JPEG/);
  const logo = '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 2 2"><circle cx="1" cy="1" r="1" fill="teal"/></svg>';
  await submit(page, path, { Name: 'Example Ltd', Logo: logo });
  await screenshot(page, 'branding');
  await submit(page, path, { Name: '' }, { preview: false });
  assert.deepEqual(await api('GET', '/branding'), { name: null, logo: `data:image/svg+xml;base64,${btoa(logo)}` });
  await submit(page, path, { removeLogo: true });
  assert.equal((await api('GET', '/branding')).logo, null);
  await api('POST', '/branding', { name: before.name ?? '', logo: before.logo ?? '' });
});
