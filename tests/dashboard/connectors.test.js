// What the cluster and connectors save people from typing: lines that install hosts, containers, and tests of addresses.
// scripts/ci/install-test/stories/paste.sh has the same with real packages and Docker.
const { once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const path = require('node:path');
const { api, assert, axe, cluster, ctl, emptyCluster, open, screenshot, submit, test, until, visit } = require('./harness');
const { runShownConnector, shownCommand } = require('./support/connector');
const { fill, press } = require('./support/forms');

test('the form offers containers, tests addresses, and publishes after a failed test', async context => {
  const containers = [
    { Names: ['/notes'], Ports: [{ PrivatePort: 3000, PublicPort: cluster.hello.port, Type: 'tcp' }] },
    { Names: ['/data<b>base'], Ports: [{ PrivatePort: 5432, Type: 'tcp' }] },
  ];
  const docker = http.createServer((_, response) => response.end(JSON.stringify(containers))).listen(0, '127.0.0.1');
  context.after(() => docker.close());
  await once(docker, 'listening');
  const address = `127.0.0.1:${docker.address().port}`;
  const site = await api('PUT', '/org/lab/site', { name: 'loft' });
  cluster.startConnector({ ...site, words: ['--list-containers', `tcp://${address}`] });
  await cluster.waitForSite(site.siteId);

  const page = await open('org-administrator');
  const button = name => press(page, page.getByRole('button', { name, exact: true }));
  assert.match(await visit(page, `/resources/new?site=${site.siteId}`), /publish their port.*data<b>base, port 5432/);
  await page.getByRole('link', { name: 'notes, port 3000' }).click();
  await page.waitForURL(/address=/);
  await button('Test the address');
  await page.getByText(`The connector reaches port ${cluster.hello.port} of 127.0.0.1`).waitFor();
  await axe(page);
  await screenshot(page, 'publish-containers');

  docker.close();
  await fill(page.locator('form.change'), { address, fullDomain: 'loft.lab.test' });
  await button('Publish the application');
  assert.match(await page.getByRole('alert').innerText(), /Nothing was saved yet.*Connection refused/);
  await screenshot(page, 'publish-failed-test');
  await button('Publish the application anyway');
  await ctl('resource', 'delete', 'loft.lab.test', '--yes');

  assert.match((await submit(page, '/sites/lab/loft/invite', { spare: true })).command, / --spare$/);
  await runShownConnector(cluster, page);
  await page.getByText('loft is connected').waitFor();

  const { invitationId } = await api('PUT', `/site/${site.siteId}/invitation`, { spare: true });
  await until('a waiting spare', async () => /Connectors[^]*waiting/.test(await visit(page, '/sites/lab/loft')));
  await axe(page);
  await screenshot(page, 'site-connectors');
  assert.equal((await submit(page, `/sites/lab/loft/invitations/${invitationId}/revoke`)).notice, 'Invitation revoked');
  const connectors = async () => (await api('GET', `/org/lab/connectors?siteId=${site.siteId}`)).connectors;
  const spare = (await connectors()).find(connector => connector.state === 'waiting');
  assert.equal((await submit(page, `/sites/lab/loft/connectors/${spare.secretId}/revoke`)).notice, 'Connector revoked');
  assert.deepEqual((await connectors()).map(connector => connector.state), ['active']);
  await api('DELETE', `/site/${site.siteId}`);
});

test('a node with packages shows lines, and sends files only for a valid invitation or token', async () => {
  const directory = fs.mkdtempSync(path.join(cluster.directory, 'packages-'));
  const { version } = (await api('GET', '/cluster/status')).nodes[0];
  for (const name of ['cluster', 'connector']) fs.writeFileSync(path.join(directory, `pangolin-${name}_${version}_amd64.tar.gz`), name);
  process.env.PANGOLIN_PACKAGES = directory;
  const own = await emptyCluster();
  await own.nodes[0].ctl('org', 'create', 'lab');
  const download = line => own.request(line.match(/(\/install\/\S+) .* amd64=(\w+)/).slice(1).join('/'));
  const page = await open('administrator', { on: own });

  await submit(page, '/sites/new', { name: 'home' });
  const line = await shownCommand(page, 'Linux with systemd');
  assert.equal(await shownCommand(page, 'Compose'), `${line} --compose`);
  assert.equal((await download(line)).text, 'connector');
  await axe(page);
  await screenshot(page, 'site-line');
  await runShownConnector(own, page);
  await page.getByText('home is connected').waitFor();
  assert.equal((await download(line)).status, 403);

  await submit(page, '/nodes/add');
  const join = await page.locator('main pre').first().textContent();
  assert.equal((await download(join)).text, 'cluster');
  await axe(page);
  await screenshot(page, 'node-line');
  await own.nodes[0].ctl('token', 'revoke', join.match(/\/install\/n(\w+)/)[1], '--yes');
  assert.equal((await download(join)).status, 403);
});
