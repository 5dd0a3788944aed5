// The pages and mails for visitors in other languages.
const { once } = require('node:events');
const { api, assert, axe, cluster, ctl, open, screenshot, test, until, visit } = require('./harness');
const { press } = require('./support/forms');
const { mailServer } = require('./support/mail');
const { totp } = require('./support/users');

/** Words that would show an English text in a German one. */
const ENGLISH = /\b(the|you|your|sign|with|and|to|password|account|until)\b/i;

/** Publishes the shared backend under a name. */
async function publish(t, label, { pin, ...access }, settings = {}) {
  const host = `${label}.lab.test`;
  const target = { siteId: cluster.hello.siteId, method: 'http', ip: '127.0.0.1', port: cluster.hello.port };
  const { resourceId } = await api('PUT', '/org/lab/application', { fullDomain: host, target, settings: { access, ...settings } });
  t.after(() => api('DELETE', `/resource/${resourceId}`));
  const request = () => cluster.request('/', { host, headers: { accept: 'text/html' } });
  await until('the application', async () => (await request()).status !== 404);
  if (pin) {
    await api('POST', `/resource/${resourceId}/access`, { pin });
    await until('the form for the PIN', async () => (await request()).text.includes('id="pin"'));
  }
  return { host, resourceId };
}

/** Returns the words of a page, without the names and keys that are the same in all languages. */
async function words(page) {
  const texts = await page.evaluate(() => {
    const main = document.body.cloneNode(true);
    for (const other of main.querySelectorAll('script, pre, footer, .icon, .launcher li > a > :not(.state), .launcher.few')) other.remove();
    const labels = [...main.querySelectorAll('[aria-label]')].map(element => element.ariaLabel);
    return [document.title, ...labels, ...[...main.querySelectorAll('*')].flatMap(element => [...element.childNodes].filter(node => node.nodeType === Node.TEXT_NODE).map(node => node.data))];
  });
  return texts.join(' ').replace(/[\w.@-]+\.(test|com)|\b(lab|Lab|QR|PIN|VPN|ID)\b/g, '');
}

for (const [locale, english] of [['de-AT', ENGLISH], ['ja', /[a-z]{2}/i]]) {
  test(`a visitor with ${locale} goes from an invitation through a second factor to an application`, async t => {
    const language = locale.slice(0, 2);
    const { host } = await publish(t, `language-${language}`, { signIn: { members: true, secondFactor: true } });
    const { userId } = await api('PUT', '/user', { email: `${language}@example.com`, name: `${language}@example.com` });
    t.after(() => api('DELETE', `/user/${userId}`));
    await api('POST', `/org/lab/user/${userId}`, { roleIds: [] });
    const { url } = await api('PUT', `/user/${userId}/link`, {});
    const page = await open(null, { locale, width: 390 });
    const check = async name => {
      assert.equal(await page.getAttribute('html', 'lang'), language, name);
      assert.doesNotMatch(await words(page), english, name);
      await axe(page);
      await screenshot(page, `language-${language}-${name}`);
    };

    await visit(page, url);
    await check('invitation');
    await page.fill('#password', 'correct-horse');
    await press(page, page.locator('button.primary'));
    await check('applications');
    await visit(page, url, 404);
    await check('used-invitation');
    await page.goto(cluster.url(host));
    await check('second-factor');
    await page.fill('#code', 'x');
    await press(page, page.locator('button.primary'));
    await check('wrong-code');
    await page.fill('#code', totp(await page.innerText('pre')));
    await press(page, page.locator('button.primary'));
    await check('recovery-codes');
    await page.click('a.primary');
    await page.waitForURL(`${cluster.url(host)}/`);
    assert.match(await page.innerText('body'), /hello/);
  });
}

test('a member who mistypes an address finds the way back', async () => {
  const page = await open('member', { locale: 'de' });
  assert.match(await visit(page, '/nothing', 403), /keinen Zugriff auf das Dashboard/);
  await page.click('a.primary');
  await page.waitForURL(/\/applications$/);
});

test('a choice decides before the browser, and the browser before the organisation', async t => {
  const { host } = await publish(t, 'language-choice', { pin: '483920' });
  const tagFor = async wanted => {
    const { text, headers } = await cluster.request('/', { host, headers: { accept: 'text/html', 'accept-language': wanted } });
    return [text.match(/<html lang="(\w+)"/)[1], headers.vary];
  };
  await ctl('settings', 'org', 'lab', '--language', 'FR');
  t.after(() => ctl('settings', 'org', 'lab', '--language', ''));
  const vary = 'accept-language, cookie';
  await until('the default', async () => (await tagFor('sv'))[0] === 'fr');
  assert.deepEqual([await tagFor('sv,pl;q=0.8'), await tagFor('en')], [['pl', vary], ['en', vary]]);

  const page = await open(null, { locale: 'de' });
  await visit(page, cluster.url(host), 401);
  await Promise.all([page.waitForEvent('load'), page.selectOption('footer select', 'ru')]);
  assert.equal(await page.getAttribute('html', 'lang'), 'ru');

  await ctl('settings', 'cluster', '--translate-pages', 'false');
  t.after(() => ctl('settings', 'cluster', '--translate-pages', 'true'));
  await until('English pages', async () => (await tagFor('de'))[0] === 'en');
  assert.deepEqual(await tagFor('de'), ['en', undefined]);
});

test('strangers learn the name of an application only if the status page shows it', async t => {
  const { host, resourceId } = await publish(t, 'language-name', { pin: '483920' }, { name: '<b>Fotos {name}' });
  const page = await open(null, { locale: 'de' });
  assert.doesNotMatch(await visit(page, cluster.url(host), 401), /Fotos/);
  await api('POST', `/resource/${resourceId}/settings`, { statusPage: true });
  await until('the name', async () => (await visit(page, cluster.url(host), 401)).includes('<b>Fotos {name}'));
  assert.ok((await page.innerText('main')).includes(host));
  await axe(page);
  await screenshot(page, 'language-name');

  await page.fill('#pin', '483920');
  await press(page, page.locator('button.primary'));
  await api('POST', `/resource/${resourceId}/maintenance`, { enabled: true });
  await until('the maintenance', async () => (await page.goto(cluster.url(host))).status() === 503);
  assert.match(await page.innerText('h1'), /<b>Fotos \{name\}.*Wartung|<b>Fotos \{name\}.*gewartet/);
  assert.doesNotMatch(await words(page), ENGLISH);
});

test('an error page names the application after the PIN, but not to a stranger whom a rule admits', async t => {
  const { host, resourceId } = await publish(t, 'language-reader', { pin: '483920' }, { name: 'Fotos' });
  await ctl('access', 'set', host, '--rule', '10 allow path /open/*');
  await api('POST', `/resource/${resourceId}/maintenance`, { enabled: true });
  const page = await open(null, { locale: 'de', width: 390 });
  await until('the maintenance', async () => (await page.goto(`${cluster.url(host)}/open/a`)).status() === 503);
  assert.doesNotMatch(await page.content(), /Fotos/);

  await visit(page, cluster.url(host), 401);
  await page.fill('#pin', '483920');
  await press(page, page.locator('button.primary'));
  await until('the name', async () => (await page.goto(cluster.url(host))).status() === 503);
  assert.match(await page.innerText('h1'), /Fotos/);
  // The policy of the page allows the style of the icon.
  assert.equal(await page.locator('.icon').evaluate(icon => getComputedStyle(icon).display), 'grid');
  await axe(page);
  await screenshot(page, 'language-reader');
});

test('an invitation is mailed in the language of its organisation', async t => {
  const lines = [];
  const server = mailServer(lines).listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => server.close());
  await ctl('mail', 'set', `127.0.0.1:${server.address().port}`, '--encryption', 'none', '--from', 'lab@example.com');
  t.after(() => api('DELETE', '/mail-server'));
  await ctl('settings', 'org', 'lab', '--language', 'de');
  t.after(() => ctl('settings', 'org', 'lab', '--language', ''));
  const { userId } = await api('PUT', '/user', { email: 'mailed@example.com', name: 'Kim' });
  t.after(() => api('DELETE', `/user/${userId}`));
  await api('POST', `/org/lab/user/${userId}`, { roleIds: [] });
  await ctl('user', 'invite', 'mailed@example.com', '--mail');
  assert.ok(lines.includes('Subject: Ihre Einladung'), lines.join('\n'));
});
