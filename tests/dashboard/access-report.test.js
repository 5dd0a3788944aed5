// Who could open an application, and when: the page, its filters and its CSV file.
const { api, assert, axe, open, test, visit } = require('./harness');
const { findOverflow } = require('./support/browser');

const ZONE = 'Pacific/Kiritimati';
const day = offset => new Date(Date.now() + offset * 86_400_000).toLocaleDateString('sv', { timeZone: ZONE });

test('the report lists a role that a person has lost, also as a file', async () => {
  const role = `=<b>${'payroll'.repeat(6)}</b>`;
  const email = 'sam-of-the-report@example.com';
  const { resourceId, niceId } = await api('PUT', '/org/lab/resource', { access: 'public', name: 'salaries', fullDomain: 'salaries.lab.test' });
  const { roleId } = await api('PUT', '/org/lab/role', { name: role });
  const { userId } = await api('PUT', '/user', { email, name: 'Sam' });
  await api('POST', `/resource/${resourceId}/access`, { signIn: { roleIds: [roleId] } });
  await api('POST', `/org/lab/user/${userId}`, { roleIds: [roleId] });
  await api('POST', `/org/lab/user/${userId}`, { roleIds: [] });

  const page = await open('org-administrator', { zone: ZONE, width: 390 });
  const tab = `/resources/lab/${niceId}/access`;
  await visit(page, tab);
  await page.getByRole('link', { name: 'access report' }).click();
  await page.waitForURL(/\/report$/);
  const text = await visit(page, `${tab}/report?q=${email}&to=${day(0)}`);
  assert.ok(text.includes(ZONE) && text.includes('The log of this node reaches back to'), text);
  const cells = await page.locator('#live-grants tr', { hasText: email }).locator('th, td').allTextContents();
  assert.deepEqual(cells.slice(0, 2), [email, `role ${role}`]);
  for (const time of cells.slice(2, 4)) assert.ok([day(0), day(-1)].includes(time.slice(0, 10)), time);
  assert.match(await page.innerText('#live-grants'), /anyone\s+public/);
  assert.deepEqual(await findOverflow(page), []);
  await axe(page);

  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name: 'Download CSV' }).click()]);
  assert.match(download.suggestedFilename(), /^access-salaries\.lab\.test-.*\.csv$/);
  const file = Buffer.concat(await (await download.createReadStream()).toArray()).toString();
  assert.ok(file.includes(`\r\n"salaries.lab.test","${email}","role ${role}","role","${roleId}",`), file);

  assert.match(await visit(page, `${tab}/report?q=other@example.com`), /No grant in this period names other@example\.com/);
  assert.match(await visit(page, `${tab}/report?from=${day(3)}`), /which is after its end/);
  assert.match(await visit(page, `${tab}?from=192.0.2.1&at=2020-01-01+12:00`), /earliest time that this node can answer for/);
});
