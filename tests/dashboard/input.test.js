// Uses the dashboard with only a keyboard, and without JavaScript.
const { api, assert, cluster, createUser, nextCode, open, submit, test, until, visit } = require('./harness');

/** Presses the tab key until an element has the focus, which must be visible. */
async function tabTo(page, selector) {
  for (let presses = 0; (await page.locator(`${selector}:focus`).count()) === 0; presses += 1) {
    assert.ok(presses < 60, `the tab key does not reach ${selector}`);
    await page.keyboard.press('Tab');
  }
  assert.notEqual(await page.evaluate(() => getComputedStyle(document.activeElement).outlineStyle), 'none', `focus of ${selector}`);
}

const pressEnter = page => Promise.all([page.waitForEvent('load'), page.keyboard.press('Enter')]);

test('the keyboard reaches the menu, the content and a form', async () => {
  const { siteId, niceId } = await api('PUT', '/org/lab/site', { name: `keyboard-${Date.now()}` });
  const page = await open();
  await visit(page, '/');
  await tabTo(page, 'nav a[href="/sites"]');
  await pressEnter(page);
  await page.keyboard.press('Tab');
  assert.equal(await page.innerText(':focus'), 'Skip to content');
  await page.keyboard.press('Enter');
  await page.keyboard.press('Tab');
  assert.equal(await page.locator('main :focus').count(), 1);
  await tabTo(page, 'main input[name=q]');
  await page.keyboard.type(niceId);
  await pressEnter(page);
  for (const address of [`/sites/lab/${niceId}`, `/sites/lab/${niceId}/edit`]) {
    await tabTo(page, `main a[href="${address}"]`);
    await pressEnter(page);
  }
  await tabTo(page, 'form.change [name=name]');
  await page.keyboard.type('Typed');
  await pressEnter(page);
  assert.equal((await api('GET', `/site/${siteId}`)).name, 'Typed');
});

test('the keyboard opens the menu of a small screen, also without JavaScript', async () => {
  const page = await open('administrator', { width: 390, javaScript: false });
  await visit(page, '/');
  await tabTo(page, 'nav button');
  await page.keyboard.press('Enter');
  await tabTo(page, 'nav a[href="/settings"]');
  await pressEnter(page);
  assert.equal(new URL(page.url()).pathname, '/settings');
});

test('without JavaScript, an administrator signs in, and publishes, protects and removes an application', async () => {
  const [user, name] = [await createUser('administrator'), `plain-${Date.now()}`];
  const page = await open(null, { javaScript: false });
  await visit(page, '/sites');
  await page.fill('[name=email]', user.email);
  await page.fill('[name=password]', user.password);
  await pressEnter(page);
  await page.fill('[name=code]', await nextCode(user));
  await pressEnter(page);
  assert.equal(new URL(page.url()).pathname, '/sites');

  await submit(page, '/sites/new', { name, orgId: 'lab' }, { preview: false });
  assert.equal((await api('GET', `/org/lab/site/${name}`)).name, name);
  const [host, resource] = [`${name}.lab.test`, `/resources/lab/${name}-lab-test`];
  const waitForStatus = status => until(`status ${status} of ${host}`, async () => (await cluster.request('/', { host })).status === status);
  await submit(page, '/resources/new', { 'Host name': host, site: 'lab/office', address: `127.0.0.1:${cluster.hello.port}`, access: 'public' });
  await waitForStatus(200);
  await submit(page, `${resource}/access/pin`, { PIN: '493021' });
  await waitForStatus(401);
  await submit(page, `${resource}/remove`, { _confirmation: host });
  assert.equal((await api('GET', `/resources?search=${host}`)).pagination.total, 0);
});
