// The pages and forms of sites and provisioning keys.
const { api, assert, axe, cluster, open, screenshot, submit, test, until, visit } = require('./harness');
const { runShownConnector, shownCommand } = require('./support/connector');

const siteOf = name => api('GET', `/org/lab/site/${name}`);

test('a new site is connected without a reload, and its connector can be replaced', async () => {
  const page = await open('org-administrator');
  const { command, file } = await submit(page, '/sites/new', { name: 'Boat <b>house', niceId: 'boat' });
  assert.equal(command, "pangolinctl site create --nice-id boat --org lab 'Boat <b>house'");
  assert.match(file, /boat:/);
  assert.match(await shownCommand(page, 'Linux with systemd'), /^sudo pangolin-connector install pgi1\./);
  assert.ok((await shownCommand(page, 'Newt')).includes(`--id ${(await siteOf('boat')).newtId} --secret `));
  await page.getByText('Waiting for its connector').waitFor();
  const first = await runShownConnector(cluster, page);
  await page.getByText('Boat <b>house is connected').waitFor();
  await axe(page);
  await screenshot(page, 'site-connected');

  assert.match((await submit(page, '/sites/lab/boat/invite', { lifetimeSeconds: '1 hour' })).error, /Nothing was saved yet.*is online/);
  await submit(page, '/sites/lab/boat/invite', {}, { here: true, preview: false });
  await page.getByText('Waiting for its connector').waitFor();
  const second = await runShownConnector(cluster, page);
  await page.getByText('Boat <b>house is connected').waitFor();
  await first.stop();
  await visit(page, '/sites?q=boat');
  await second.stop();
  await page.locator('#live-sites').getByText('offline', { exact: true }).waitFor();

  await submit(page, '/sites/lab/boat/secret');
  const [, newtId, secret] = (await shownCommand(page, 'Newt')).match(/--id (\S+) --secret (\S+)/);
  const third = cluster.startConnector({ newtId, secret });
  await page.getByText('Boat <b>house is connected').waitFor();
  await third.stop();

  const refused = await submit(page, '/sites/lab/boat/remove', { _confirmation: 'ship' }, { fails: true });
  assert.match(refused.error, /Enter boat/);
  await submit(page, '/sites/lab/boat/remove', { _confirmation: 'boat' });
  await assert.rejects(siteOf('boat'), { status: 404 });
});

test('a site can be changed without JavaScript', async () => {
  const { siteId } = await api('PUT', '/org/lab/site', { name: 'shed' });
  const page = await open('administrator', { javaScript: false });
  const edited = await submit(page, '/sites/lab/shed/edit', { Name: 'Garden shed', Region: 'eu' });
  assert.equal(edited.command, "pangolinctl site update shed --org lab --name 'Garden shed' --region eu");
  assert.match(edited.file, /region: eu/);
  assert.deepEqual(await siteOf('shed').then(site => [site.name, site.region]), ['Garden shed', 'eu']);
  assert.match((await submit(page, '/sites/lab/shed/edit', { Region: '' })).command, /--org lab --region ''$/);
  assert.equal((await siteOf('shed')).region, null);

  const allowed = await submit(page, '/sites/lab/shed/blueprints', { Domains: 'apps.example.com', Ports: '2222/tcp' });
  assert.match(allowed.command, /shed --org lab --blueprint-domain apps.example.com --blueprint-port 2222\/tcp$/);
  assert.deepEqual((await siteOf('shed')).blueprints.domains, ['apps.example.com']);
  assert.match(await visit(page, '/sites/lab/shed'), /apps.example.com and names below, only with a sign-in/);
  await submit(page, '/sites/lab/shed/blueprints', { 'blueprints.privateResources': true, 'blueprints.privatePorts': '22/tcp' });
  assert.deepEqual((await siteOf('shed')).blueprintPrivatePorts, ['22/tcp']);
  assert.match(await visit(page, '/sites/lab/shed'), /private resources, private port 22\/tcp/);
  await visit(page, '/sites/lab/shed/blueprints');
  await screenshot(page, 'site-blueprints');
  assert.match((await submit(page, '/sites/lab/shed/blueprints', { Domains: '' })).command, /--blueprint-domain ''$/);
  assert.equal((await siteOf('shed')).blueprints, undefined);

  await submit(page, '/sites/lab/shed/disable');
  assert.equal((await siteOf('shed')).enabled, false);
  await submit(page, '/sites/lab/shed/enable');
  assert.equal((await siteOf('shed')).enabled, true);

  assert.match((await submit(page, '/sites/lab/shed/local', { mode: 'chosen' }, { fails: true })).error, /at least one node/);
  const local = await submit(page, '/sites/lab/shed/local', { mode: 'chosen', nodes: ['n1', 'n3'] });
  assert.match(local.command, /site local shed --org lab --node n1 --node n3$/);
  assert.match(local.file, /n3/);
  assert.equal((await siteOf('shed')).local.length, 2);
  assert.match(await visit(page, `/sites/id/${siteId}`), /reached directly by 2 nodes/);
  assert.match(await visit(page, '/sites/lab/shed/connection'), /Garden shed is connected to n1 and n3/);

  assert.match((await submit(page, '/sites/new', { name: 'Other', niceId: 'shed', orgId: 'lab' }, { fails: true })).error, /shed/);
  await submit(page, '/sites/lab/shed/remove');
  await assert.rejects(siteOf('shed'), { status: 404 });
  assert.match(await visit(page, '/sites/lab/office/remove'), /can't be removed while it has targets/);
});

test('a resource is handed to its site, and its restrictions are lifted', async () => {
  const page = await open('org-administrator');
  const { siteId } = await api('PUT', '/org/lab/site', { name: 'barn' });
  await api('POST', `/site/${siteId}/settings`, { blueprints: { domains: ['lab.test'] } });
  const { resourceId } = await api('PUT', '/org/lab/resource', { access: 'public', fullDomain: 'hay.lab.test', niceId: 'hay' });
  await api('PUT', `/resource/${resourceId}/target`, { siteId, ip: '10.0.0.5', port: 80 });
  await api('POST', `/resource/${resourceId}/access`, { pin: '123456' });

  const { command } = await submit(page, '/sites/lab/barn/hand-over?all=1');
  assert.equal(command, `pangolinctl site hand-over barn ${resourceId} --org lab`);
  assert.match(await visit(page, '/resources/lab/hay/access'), /Managed by site barn.*restrictions: protected, PIN/);
  assert.match(await visit(page, '/sites/lab/barn'), /hay\.lab\.test\s+protected, PIN/);
  await axe(page);
  assert.match(await visit(page, '/sites/lab/barn/hand-over'), /already manages all applications/);
  assert.match(await visit(page, '/resources/lab/hay/remove'), /A site manages this application/);
  assert.match(await visit(page, '/sites/lab/restrictions/hay.lab.test/lift'), /This removes: protected, PIN/);
  await screenshot(page, 'lift');
  await submit(page, '/sites/lab/restrictions/hay.lab.test/lift');
  assert.match(await page.locator('main').innerText(), /can make hay\.lab\.test public/);
  assert.match(await page.getByRole('link', { name: 'Continue' }).getAttribute('href'), /resources\/lab\/hay\/access/);
  assert.deepEqual((await api('GET', '/org/lab/restrictions')).hosts, []);
  await api('DELETE', `/resource/${resourceId}`);
  await api('DELETE', `/site/${siteId}`);
});

test('a provisioning key creates a site until it is removed', async () => {
  const page = await open('administrator');
  const values = { name: 'Kiosks', uses: 5, lifetimeSeconds: 'Never', orgId: 'lab' };
  assert.match((await submit(page, '/sites/new-key', values)).command, /create Kiosks --uses 5 --ttl 0s --org lab$/);
  await axe(page);
  await screenshot(page, 'site-key');
  const key = await page.locator('pre').first().textContent();
  // Only a navigation counts as a visit of the path, and a link with `download` is none.
  const follow = link => location.assign(link.href);
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('link', { name: 'ca.pem' }).first().evaluate(follow)]);
  assert.equal(download.suggestedFilename(), 'ca.pem');
  const credentials = `${cluster.directory}/kiosk-${key.split('.')[0]}`;
  const connector = cluster.startConnector({ words: ['--provisioning-key', key, '--credentials-file', credentials] });
  const { siteId } = await until('the site of the key', () => siteOf('kiosks'));
  await connector.stop();
  await api('DELETE', `/site/${siteId}`);

  assert.match(await visit(page, '/sites/keys?org=lab'), /Kiosks\s+active\s+1 of 5 sites\s+never/);
  await axe(page);
  await screenshot(page, 'site-keys');
  await submit(page, `/sites/lab/keys/${key.split('.')[0]}/remove`);
  await assert.rejects(api('GET', `/provisioning-key/${key.split('.')[0]}`), { status: 404 });
});

test('users see only their sites, and viewers get no buttons', async () => {
  const { siteId } = await api('PUT', '/org/acme/site', { name: 'acme-vault' });
  const own = await open('org-administrator');
  assert.doesNotMatch(await visit(own, '/sites'), /acme-vault/);
  await visit(own, '/sites/acme/acme-vault', 404);
  await visit(own, `/sites/id/${siteId}`, 404);
  assert.match(await visit(own, '/sites/lab/office'), /hello\.lab\.test/);
  assert.equal(await own.locator('main a[href^="/nodes"], main a[href$="/local"]').count(), 0);

  const viewer = await open('viewer');
  assert.match(await visit(viewer, '/sites?q=ACME-V&state=waiting'), /acme-vault/);
  assert.match(await visit(viewer, '/sites?q=acme-v&state=online'), /No site matches/);
  await visit(viewer, '/sites/lab/office');
  assert.equal(await viewer.locator('main a.button').count(), 0);
  await api('DELETE', `/site/${siteId}`);
});
