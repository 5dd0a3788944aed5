// Several names for one application, and redirects, which are no applications.
const { api, assert, axe, cluster, open, screenshot, submit, test, until, visit } = require('./harness');

async function publish(name) {
  const target = { siteId: cluster.hello.siteId, ip: '127.0.0.1', port: cluster.hello.port };
  const { resourceId } = await api('PUT', '/org/lab/application', { fullDomain: `${name}.lab.test`, public: true, target });
  await api('POST', `/resource/${resourceId}/settings`, { niceId: name });
  return resourceId;
}

const statusOf = async host => (await cluster.request('/', { host })).status;

for (const width of process.env.DASHBOARD_ALL_VIEWS ? [1280, 390] : [390]) {
  test(`an application gets a second name, and loses it again, at ${width} px`, async () => {
    const [name, second] = [`films-${width}`, `cinema-${width}.lab.test`];
    const [id, address] = [await publish(name), `/resources/lab/${name}`];
    const page = await open('administrator', { width });
    await visit(page, address);
    assert.equal(await page.getByRole('link', { name: 'Names', exact: true }).getAttribute('href'), `${address}/names`);
    const two = await submit(page, `${address}/rename`, { 'Host name': `${name}.lab.test, ${second}` }, { fails: true });
    assert.match(two.error, /add other names/);
    assert.equal(await page.getByRole('link', { name: 'add other names', exact: true }).getAttribute('href'), `${address}/names`);

    for (const [host, error] of [
      ['films.acme.test', /not in a domain/],
      ['hello.lab.test', /taken by application hello\.lab\.test/],
    ]) {
      assert.match((await submit(page, `${address}/names`, { 'Other host names': host }, { fails: true })).error, error);
    }
    const added = await submit(page, `${address}/names`, { 'Other host names': `https://${second.toUpperCase()}/` });
    assert.equal(added.command, `pangolinctl resource alias add ${name} --org lab ${second}`);
    assert.ok(added.file.includes(second), added.file);
    assert.ok((await visit(page, address)).includes(`also ${second}`));
    await axe(page);
    await screenshot(page, `second-name-${width}`);
    await until('the second name is served', async () => (await statusOf(second)) === 200);
    assert.ok((await visit(page, `/resources?q=${second}`)).includes(`${name}.lab.test`));

    await submit(page, `${address}/names`, { 'Other host names': '' });
    assert.deepEqual((await api('GET', `/resource/${id}`)).aliases, []);
  });
}

test('the old name stays as a second name, or as a redirect that is no application', async () => {
  const id = await publish('radio');
  const page = await open('administrator');
  const kept = await submit(page, '/resources/lab/radio/rename', { 'Host name': 'music.lab.test', keepOldName: true });
  assert.match(kept.command, /--keep-old-name/);
  assert.deepEqual((await api('GET', `/resource/${id}`)).aliases, ['radio.lab.test']);

  await submit(page, '/resources/lab/radio/rename', { 'Host name': 'radio.lab.test', redirect: true });
  const [redirect] = (await api('GET', `/resources?destinationId=${id}`)).resources;
  const address = `/resources/lab/${redirect.niceId}`;
  assert.equal(redirect.fullDomain, 'music.lab.test');
  assert.match(await visit(page, '/resources/lab/radio'), /music\.lab\.test redirects here/);
  const own = await visit(page, address);
  assert.match(own, /Redirects to https:\/\/radio\.lab\.test/);
  assert.doesNotMatch(own, /Uptime/);

  await visit(page, '/resources?q=music.lab.test');
  assert.equal(await page.locator(`#live-resources a[href="${address}"]`).count(), 0);
  assert.equal(await page.locator(`#live-redirect-list a[href="${address}/remove"]`).count(), 1);
  await axe(page);
  await submit(page, `${address}/remove`, { _confirmation: 'music.lab.test' });
  assert.doesNotMatch(await visit(page, '/resources/lab/radio'), /redirects here/);
});
