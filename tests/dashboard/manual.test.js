// The manual in the dashboard: its links from pages, its search, and its pictures.
const fs = require('node:fs');
const path = require('node:path');
const { assert, axe, cluster, open, screenshot, test, visit } = require('./harness');
const { findOverflow } = require('./support/browser');
const { record } = require('./support/coverage');

test('a page leads to its guide, whose commands can be copied', async () => {
  const page = await open('viewer');
  await visit(page, '/bans');
  await page.getByRole('link', { name: 'Help for this page' }).click();
  await page.waitForURL(/\/manual\/bans$/);
  await page.getByRole('navigation', { name: 'Manual' }).getByText('Exemptions').click();
  assert.equal(await page.innerText(':target'), 'Exemptions');
  await page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
  await page.locator('.copy button').first().click();
  assert.match(await page.evaluate(() => navigator.clipboard.readText()), /^pangolinctl ban add/);
  await screenshot(page, 'manual');
  await page.getByRole('link', { name: 'All guides' }).click();
  await page.waitForURL(/\/manual$/);
  assert.doesNotMatch(await page.innerText('main'), /For developers/);
  await axe(page);
});

test('the search answers a question', async () => {
  const page = await open();
  await visit(page, '/search?q=How large can an upload be?');
  await page.locator('.results a').first().click();
  await page.waitForURL(/\/manual\/limits#/);
  assert.match(await page.innerText(':target + div'), /no limit for its size/);
  await visit(page, '/search?q=upload');
  assert.match(await page.locator('.results a').last().innerText(), /Explain the host/);
  assert.match(await visit(page, '/search?q=zebra marmalade'), /Nothing was found/);
});

test('each guide has its pictures, and fits on a phone', async () => {
  const page = await open();
  await page.setViewportSize({ width: 390, height: 800 });
  const guides = fs.readdirSync(path.join(__dirname, '../../docs')).filter(name => name.endsWith('.md') && name !== 'README.md');
  for (const guide of guides) {
    await visit(page, `/manual/${path.basename(guide, '.md')}`);
    assert.deepEqual(await findOverflow(page), [], guide);
    for (const picture of await page.locator('article img').all()) {
      await picture.evaluate(image => image.decode());
      record(process.env.DASHBOARD_RUN, 'page', await picture.getAttribute('src'));
    }
  }
});

test('strangers and members get no manual', async () => {
  await visit(await open('member'), '/manual/bans', 403);
  const page = await open();
  await visit(page, '/manual/development%2Fchaos', 404);
  await page.context().clearCookies();
  await page.goto(`${cluster.origin}/manual/images/failover.svg`);
  assert.match(page.url(), /sign-in/);
});
