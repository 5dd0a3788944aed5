// Resources: the list, the page of a resource, and all forms. A form, its command and its file must have the same result.
const { once } = require('node:events');
const net = require('node:net');
const { text: readText } = require('node:stream/consumers');
const { api, assert, axe, cluster, ctl, open, screenshot, submit, test, visit } = require('./harness');
const { splitWords } = require('./support/forms');

const MANIFEST = '/org/lab/manifest/store';
const SHOP = '/resources/lab/shop';
Object.assign(process.env, { PIN: '246810', HEADER_SHOP_X_KEY: 'top secret' });

const settingsOf = async name => api('GET', `/resource/${(await api('GET', `/org/lab/resource/${name}`)).resourceId}/settings`);

/** Returns what a file would still change, except that its objects join its manifest. */
async function differences(file) {
  const { changes } = JSON.parse(await ctl('--output', 'json', 'apply', '-f', '-', '--adopt', '--dry-run', { input: file }));
  return changes.filter(({ action, fields }) => action !== 'update' || fields.some(({ field }) => field !== 'manifest'));
}

async function run(commands) {
  const expand = word => word.replace(/\$\{(\w+):\?\}/, (_, name) => process.env[name]);
  for (const line of commands.split('\n')) await ctl(...splitWords(line).slice(1).map(expand));
}

/** Sends a form of the resource shop, and compares the result with its file. Then reverts the change, and repeats it with the command. */
async function change(page, form, values, { repeat = true } = {}) {
  const before = await api('GET', MANIFEST);
  const { command, file } = await submit(page, `${SHOP}/${form}`, values);
  const after = await api('GET', MANIFEST);
  assert.notDeepEqual(after, before, form);
  assert.deepEqual(await differences(file), [], file);
  assert.doesNotMatch(command + file, /top secret/);
  if (repeat) {
    before.resources.shop.enabled ??= true;
    await api('PUT', MANIFEST, before);
    await run(command);
    assert.deepEqual(await api('GET', MANIFEST), after, command);
  }
  return after.resources.shop;
}

test('an application is published completely or not at all', async () => {
  const page = await open('org-administrator', { javaScript: false });
  const values = { 'Host name': 'notes.lab.test', Site: 'lab/office', address: `127.0.0.1:${cluster.hello.port}` };
  for (const [wrong, error] of [
    [{ address: '10.0.0.5:808O' }, /1 to 65535/],
    [{ 'Host name': 'notes.acme.test' }, /has no domain above notes\.acme\.test/],
    [{ 'Host name': 'hello.lab.test' }, /hello\.lab\.test/],
    [{ access: 'pin', PIN: '12' }, /6 to 12 digits/],
  ]) {
    assert.match((await submit(page, '/resources/new', { ...values, ...wrong }, { fails: true })).error, error);
    assert.equal(await page.locator('[aria-invalid=true]').count(), 1, JSON.stringify(wrong));
  }
  assert.equal((await api('GET', '/resources?search=notes.')).pagination.total, 0);

  const { command, file } = await submit(page, '/resources/new', values);
  assert.equal(command, `pangolinctl publish notes.lab.test --org lab --site office --to http://127.0.0.1:${cluster.hello.port}`);
  assert.equal(new URL(page.url()).pathname, '/resources/lab/notes-lab-test');
  const { access } = await settingsOf('notes-lab-test');
  assert.deepEqual([access.public, access.signIn.members], [false, true]);
  assert.deepEqual(await differences(file), [], file);

  const edited = await submit(page, '/resources/lab/notes-lab-test/edit', { Name: '<b>Notes</b>' });
  assert.match(edited.file, /^# pangolinctl apply .* --adopt$/m);
  assert.deepEqual(await differences(edited.file), [], edited.file);
  assert.match(await visit(page, '/resources?q=notes.'), /<b>Notes<\/b>/);

  const rest = { 'Host name': 'safe.lab.test', address: values.address, access: 'pin', PIN: process.env.PIN };
  const withPin = await submit(page, `/resources/new?site=${cluster.hello.siteId}`, rest);
  assert.doesNotMatch(withPin.command + withPin.file, new RegExp(process.env.PIN));
  assert.deepEqual(await differences(withPin.file), [], withPin.file);

  const empty = await submit(page, '/resources/create', { 'Host name': 'empty.lab.test' });
  assert.deepEqual(await differences(empty.file), [], empty.file);
  await submit(page, '/resources/lab/empty-lab-test/remove', { _confirmation: 'empty.lab.test' });
  await assert.rejects(api('GET', '/org/lab/resource/empty-lab-test'), { status: 404 });
});

test('a target is tried when its resource is shown, without a visitor', async context => {
  const broken = net.createServer(socket => socket.destroy()).listen(0, '127.0.0.1');
  context.after(() => broken.close());
  await once(broken, 'listening');
  const address = `127.0.0.1:${broken.address().port}`;
  const page = await open('org-administrator');
  await submit(page, '/resources/new', { 'Host name': 'typo.lab.test', Site: 'lab/office', address }, { preview: false });
  assert.match(await page.innerText('#live-summary'), /^(not checked|down)/);
  await page.getByRole('link', { name: `Edit http://${address}` }).click();
  await page.getByRole('heading', { name: `Edit the target http://${address}` }).waitFor();
  await submit(page, new URL(page.url()).pathname, { address: `127.0.0.1:${cluster.hello.port}` }, { here: true, preview: false });
  await page.locator('#live-summary').getByText('up', { exact: true }).waitFor();
  await ctl('resource', 'delete', 'typo.lab.test', '--yes');
});

test('a file is applied after its changes were shown, and can be exported', async () => {
  const page = await open('administrator');
  const text = `version: 1
manifest: store
org: lab
resources:
  shop:
    host: shop.lab.test
    access: public
    rules: ["deny path /admin/*"]
    targets: [{site: office, url: "http://127.0.0.1:${cluster.hello.port}"}]
  till: {host: till.lab.test, enabled: false}
`;
  assert.match((await submit(page, '/resources/apply', { Manifest: text.replace('host', 'hots') }, { fails: true })).error, /hots/);
  await submit(page, '/resources/apply', { file: Buffer.from(text.replace('till.', 'other.')) }, { preview: false });
  await submit(page, '/resources/apply', { Manifest: text }, { here: true, preview: false });
  assert.match(await page.innerText('main'), /3 to create.*Nothing was changed, because/s);
  await assert.rejects(api('GET', MANIFEST), { status: 404 });
  await axe(page);
  await screenshot(page, 'resources-plan');
  await submit(page, '/resources/apply', {}, { here: true });
  assert.equal((await settingsOf('till')).fullDomain, 'till.lab.test');

  await visit(page, '/resources/export');
  const [download] = await Promise.all([page.waitForEvent('download'), page.click('text=Download lab.yaml')]);
  const file = await readText(await download.createReadStream());
  assert.match(file, /^ {4}host: shop\.lab\.test$/m);
  assert.match(file, /^# not exported from org lab: .*member/m);
});

test('a file is parsed only for administrators, and its aliases are limited', async () => {
  const levels = [1, 2, 3, 4, 5].map(level => `a${level}: &a${level} [${Array(9).fill(`*a${level - 1}`)}]`);
  const values = { Manifest: ['a0: &a0 {"": 0}', ...levels].join('\n') };
  assert.match((await submit(await open('org-administrator'), '/resources/apply', values, { fails: true })).error, /aliases expanded/);
  const page = await open('viewer');
  await visit(page, '/resources/apply');
  await page.locator('form.change button[disabled]').evaluate(button => (button.disabled = false));
  const { status, error } = await submit(page, '/resources/apply', values, { here: true, fails: true });
  assert.deepEqual([status, error], [403, '']);
});

test('settings are changed in the same way by forms, commands and files', async () => {
  const page = await open('administrator', { javaScript: false });
  assert.match(await visit(page, `${SHOP}/edit`), /belongs to the manifest store/);
  await change(page, 'edit', { Name: 'Web shop', Balancing: 'cookie', answers: 'all', requestLog: false });
  assert.equal((await change(page, 'edit', { compression: true })).compression, true);
  assert.match(await visit(page, SHOP), /Compression\s+On/);
  assert.equal((await change(page, 'edit', { compression: false })).compression, undefined);
  assert.deepEqual((await change(page, 'edit', { middlewares: ['crowdsec@file', 'gzip'] })).middlewares, ['crowdsec@file', 'gzip']);
  await visit(page, `${SHOP}/edit`);
  await screenshot(page, 'resources-edit');
  assert.equal((await change(page, 'edit', { middlewares: [] })).middlewares, undefined);
  await change(page, 'headers', { requestHeaders: ['X-Key: top secret'], responseHeaders: ['Server:'] });
  await change(page, 'redirects/new', { Path: 'old/', to: '/new', keepPath: true });
  await change(page, 'redirects/edit?path=/old&match=prefix', { Status: 308 });
  await change(page, 'maintenance', { state: 'planned', start: '2099-01-09 22:00', end: '2099-01-09 23:00', text: 'Back soon' });
  const weekly = await change(page, 'maintenance', { days: 'sun', hours: '4:00-4:30', timeZone: 'Europe/Berlin' });
  assert.deepEqual([weekly.maintenance.repeat, 'start' in weekly.maintenance], ['sun 04:00-04:30 Europe/Berlin', true]);
  assert.match(await visit(page, SHOP), /also planned from 2099[^]*sun 04:00-04:30/);
  assert.equal((await change(page, 'maintenance', { days: 'Never' })).maintenance.repeat, undefined);
  assert.equal((await change(page, 'disable')).enabled, false);
  const shop = await change(page, 'enable');
  assert.deepEqual([shop.name, shop.answers, shop.rules, shop.maintenance.text], ['Web shop', 'all', ['deny path /admin/*'], 'Back soon']);
  assert.deepEqual(shop.redirects, [{ path: '/old', to: '/new', keep_path: true, status: 308 }]);
});

test('targets and ports are changed in the same way by forms, commands and files', async () => {
  const page = await open('administrator', { javaScript: false });
  const target = { Site: 'lab/office', address: `localhost:${cluster.hello.port}` };
  await submit(page, `${SHOP}/targets/new`, { ...target, weight: 999 }, { fails: true });
  assert.equal(await page.getAttribute('[aria-invalid=true]', 'name'), 'weight');
  await change(page, 'targets/new', { ...target, priority: 1, path: '/api', rewritePath: '/', 'healthCheck.path': '/' });
  const id = (await api('GET', '/org/lab/resource/shop')).targetIds[1];
  let shop = await change(page, `targets/${id}/edit`, { weight: 3, 'healthCheck.path': '', restorePrefix: true });
  const expected = { site: 'office', url: `http://${target.address}`, priority: 1, weight: 3, health_check: {} };
  assert.deepEqual(shop.targets[1], { ...expected, path: '/api', path_match_type: 'prefix', rewrite_path: '/', restore_prefix: true });

  const secure = (await change(page, 'targets/new', { ...target, address: 'https://localhost:1', priority: 9 })).targets[2];
  assert.deepEqual(secure, { site: 'office', url: 'https://localhost:1', priority: 9, tls_verify: true });
  const third = `targets/${(await api('GET', '/org/lab/resource/shop')).targetIds[2]}/edit`;
  assert.match((await submit(page, `${SHOP}/${third}`, { tlsRoots: 'hello' }, { fails: true })).error, /no certificate/);
  const trusted = '-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----';
  assert.deepEqual((await change(page, third, { tlsRoots: trusted }, { repeat: false })).targets[2].tls_roots, ['AQID']);
  shop = await change(page, third, { address: 'udp://localhost:1', tlsVerify: false, publicPort: 5353 }, { repeat: false });
  assert.deepEqual(shop.targets[2], { site: 'office', url: 'udp://localhost:1', priority: 9, public_port: 5353 });
  await api('DELETE', `/target/${third.split('/')[1]}`);

  assert.match((await submit(page, `${SHOP}/ports/new`, { Port: 'tls' }, { fails: true })).error, /hoose who can connect/);
  await change(page, 'ports/new', { Port: 'TLS', allow: ['192.0.2.0/24'], connections: 50 });
  assert.match((await submit(page, `${SHOP}/ports/new`, { Port: 'tls' }, { fails: true })).error, /already open/);
  shop = await change(page, 'ports/tls/edit', { deny: ['192.0.2.7'] });
  assert.deepEqual(shop.ports.tls, { allow: ['192.0.2.0/24'], deny: ['192.0.2.7/32'], connections: 50, per_source: 50 });
});

test('pages show the state of resources within the rights of the user', async () => {
  const { resourceId, targetIds } = await api('GET', '/org/lab/resource/shop');
  const page = await open('administrator');
  await visit(page, `/resources/id/${resourceId}`);
  assert.match(await page.innerText('main'), /DNS answers with.*Web shop/s);
  assert.equal(new URL(page.url()).pathname, SHOP);
  await visit(page, `${SHOP}/requests`);

  const broken = await api('PUT', '/org/acme/resource', { access: 'public', fullDomain: 'zero.acme.test' });
  await visit(page, '/resources?state=problem&q=zero.');
  await page.locator('tr', { hasText: 'zero.acme.test' }).getByText('down', { exact: true }).waitFor();
  const other = await open('org-administrator');
  assert.doesNotMatch(await visit(other, '/resources'), /acme/);
  await visit(other, '/resources/acme/zero-acme-test', 404);
  await visit(other, `/resources/lab/hello/targets/${targetIds[0]}/edit`, 404);
  await api('DELETE', `/resource/${broken.resourceId}`);
  const viewer = await open('viewer');
  assert.doesNotMatch(await visit(viewer, SHOP), /top secret/);
  assert.equal(await viewer.locator('main :is(a, button)', { hasText: /Add a target|Change the target|Turn off|Disable/ }).count(), 0);
  assert.doesNotMatch(await visit(viewer, `${SHOP}/headers`).then(() => viewer.content()), /top secret/);
});

test('a resource is renamed, and its target is moved', async () => {
  const page = await open('administrator', { javaScript: false });
  const { siteId } = await api('PUT', '/org/lab/site', { name: 'annex' });
  const targets = [{ site: 'office', url: `http://127.0.0.1:${cluster.hello.port}` }];
  await api('PUT', '/org/lab/manifest/stall', { version: 1, manifest: 'stall', org: 'lab', resources: { stall: { host: 'stall.lab.test', targets } } });
  const { resourceId, targetIds } = await api('GET', '/org/lab/resource/stall');
  for (const [host, error] of [
    ['stall.acme.test', /not in a domain/],
    ['hello.lab.test', /taken by application hello\.lab\.test/],
  ]) {
    assert.match((await submit(page, '/resources/lab/stall/rename', { 'Host name': host }, { fails: true })).error, error);
  }
  const renamed = await submit(page, '/resources/lab/stall/rename', { 'Host name': 'booth.lab.test', 'Short name': 'booth' });
  assert.match(await page.innerText('main'), /in the manifest stall/);
  assert.equal(await page.getByRole('link', { name: 'Continue' }).getAttribute('href'), '/resources/lab/booth');
  assert.equal((await api('GET', `/resource/${resourceId}`)).fullDomain, 'booth.lab.test');
  assert.match(renamed.file, /renamed_from: stall/);
  assert.deepEqual(await differences(renamed.file), [], renamed.file);

  const moved = await submit(page, `/resources/lab/booth/targets/${targetIds[0]}/move`, { Site: 'lab/annex' });
  assert.match(moved.error, /Nothing was saved yet.*has no connector/);
  await submit(page, `/resources/lab/booth/targets/${targetIds[0]}/move`, {}, { here: true, preview: false });
  assert.equal(moved.command, `pangolinctl target update ${targetIds[0]} --site lab/annex`);
  assert.equal((await api('GET', `/target/${targetIds[0]}`)).siteId, siteId);
  assert.deepEqual(await differences(moved.file), [], moved.file);

  assert.match(await visit(page, '/resources/manifests/lab/stall/delete'), /booth.*remove/s);
  const { command } = await submit(page, '/resources/manifests/lab/stall/delete', { _confirmation: 'stall' });
  assert.equal(command, 'pangolinctl manifest delete stall --org lab');
  await assert.rejects(api('GET', `/resource/${resourceId}`), { status: 404 });
  await api('DELETE', `/site/${siteId}`);
});

test('parts of a resource are removed, and nothing else', async () => {
  const page = await open('administrator', { javaScript: false });
  const id = (await api('GET', '/org/lab/resource/shop')).targetIds[1];
  await change(page, 'ports/tls/close');
  await change(page, 'redirects/remove?path=/old&match=prefix');
  await change(page, `targets/${id}/edit`, { rewritePath: '', healthCheck: false, Enabled: false });
  const shop = await change(page, `targets/${id}/remove`, {}, { repeat: false });
  assert.deepEqual([shop.targets.length, shop.ports, shop.redirects], [1, undefined, undefined]);
  assert.equal(await change(page, 'remove', { _confirmation: 'shop.lab.test' }, { repeat: false }), undefined);
  assert.equal((await settingsOf('till')).manifest, 'store');
  await submit(page, '/resources/manifests/lab/store/release');
  assert.equal((await settingsOf('till')).manifest ?? null, null);
});
