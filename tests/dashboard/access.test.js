// The Access tab of a resource: methods, rules, links and tokens, and the explanation of a request.
const fs = require('node:fs');
const path = require('node:path');
const { api, assert, axe, cluster, createUser, ctl, open, screenshot, submit, test, visit } = require('./harness');
const { until } = require('./support/processes');

async function createResource(name, org = 'lab') {
  const { resourceId, niceId } = await api('PUT', `/org/${org}/resource`, { access: 'public', name, fullDomain: `${name}.${org}.test` });
  const endpoint = `/resource/${resourceId}`;
  return { endpoint, tab: `/resources/${org}/${niceId}/access`, niceId, read: () => api('GET', `${endpoint}/access`) };
}

/** Checks that a file describes the state after the change of its form: `apply` then changes no access setting. */
async function assertApplied(file, read) {
  const [before, target] = [await read(), path.join(cluster.directory, 'access.yaml')];
  fs.writeFileSync(target, file);
  await ctl('apply', '-f', target, '--adopt');
  const after = await read();
  assert.match(after.managedBy, /^manifest /);
  assert.deepEqual(after, { ...before, managedBy: after.managedBy });
}

test('every method can be added and removed', async () => {
  const { tab, niceId, read } = await createResource('ledger');
  const { roleId } = await api('PUT', '/org/lab/role', { name: 'accountants' });
  await api('PUT', '/user', { email: 'auditor@example.com', name: 'Auditor' });
  const page = await open('administrator');
  assert.match(await visit(page, tab), /Public: anyone can open it/);

  const people = await submit(page, `${tab}/people`, { 'People with these roles': ['accountants'], 'These people': 'auditor@example.com' });
  const set = `pangolinctl access set ${niceId} --org lab`;
  assert.equal(people.command, `${set} --role accountants --user auditor@example.com --no-second-factor`);
  assert.deepEqual((await read()).signIn.roleIds, [roleId]);
  await assertApplied(people.file, read);
  const unknown = await submit(page, `${tab}/people`, { 'These people': 'nobody@example.com' }, { fails: true });
  assert.match(unknown.error, /no user "nobody@example.com"/);

  assert.match((await submit(page, `${tab}/pin`, { PIN: '12' }, { fails: true })).error, /6 to 12 digits/);
  const pin = await submit(page, `${tab}/pin`, { PIN: '493021' });
  assert.equal(pin.command, `${set} --pin-file PIN_FILE`);
  assert.ok(pin.file.includes('env: PIN') && !pin.file.includes('493021'), pin.file);
  await submit(page, `${tab}/password`, { Password: 'a long password' });
  await submit(page, `${tab}/basic`, { 'User name': 'Ada', Password: 'another password' });
  await submit(page, `${tab}/guests`, { 'Email addresses': ['joe@example.org', '*@partner.example'] });
  const limits = await submit(page, `${tab}/settings`, { device: true, requestsPerMinute: '600', isolatedGraceSeconds: 'No limit' });
  assert.equal(limits.command, `${set} --device --rate 600 --grace unlimited`);
  await assertApplied(limits.file, read);
  const all = await read();
  assert.deepEqual([all.pin, all.password, all.basic, all.guests.length, all.device], [true, true, ['Ada'], 2, true]);
  assert.deepEqual([all.requestsPerMinute, all.isolatedGraceSeconds], [600, null]);
  assert.match(await visit(page, tab), /Only administrators, the role accountants, auditor@example.com, the listed guests and/);
  await axe(page);
  await screenshot(page, 'access-methods');

  assert.equal((await submit(page, `${tab}/basic/remove?user=Ada`)).command, `${set} --no-basic Ada`);
  for (const method of ['pin', 'password', 'guests', 'people']) await submit(page, `${tab}/${method}/remove`, {}, { preview: false });
  assert.match(await visit(page, tab), /No one can open it/);
  assert.match(await visit(page, `${tab}/public`), /Anyone with a known device can open ledger.lab.test without signing in/);
  await screenshot(page, 'access-public');
  assert.equal((await submit(page, `${tab}/public`)).command, `${set} --public`);
  assert.equal((await read()).access, 'public');
});

test('a rule that would refuse everyone is saved only after a question, and is then a problem', async () => {
  const { tab, read } = await createResource('embassy');
  const page = await open('org-administrator');
  const form = `${tab}/rules/new`;
  assert.match((await submit(page, form, { conditions: 'country not DE' })).error, /Nothing was saved yet.*refuses visitors from the internet/);
  await axe(page);
  await screenshot(page, 'access-question');
  const again = values => submit(page, form, values, { here: true, preview: false });
  assert.match((await again({ conditions: 'asn 64496' })).error, /no node has a database for .?asn/);
  assert.deepEqual((await read()).rules, {});
  await again({});
  assert.deepEqual((await read()).rules, { 10: 'deny asn 64496' });
  await until('the problem is listed', async () => /embassy\S* refuses visitors from the internet/i.test(await visit(page, '/problems')));
  assert.match((await submit(page, `${tab}/rules/10/remove`)).error, /Nothing was saved yet.*public/);
  await submit(page, `${tab}/rules/10/remove`, {}, { here: true, preview: false });
  assert.deepEqual((await read()).rules, {});
});

test('rules are added, moved, edited, explained and removed without JavaScript', async () => {
  const { tab, endpoint, read } = await createResource('archive');
  await api('POST', `${endpoint}/access`, { signIn: { members: true } });
  const page = await open('org-administrator', { javaScript: false });
  const first = await submit(page, `${tab}/rules/new`, { conditions: 'net 203.0.113.0/24' });
  assert.match(first.command, /--rule '10 deny net 203.0.113.0\/24'$/);
  assert.match((await submit(page, `${tab}/rules/new`, { Number: '10' }, { fails: true })).error, /Rule 10 exists/);
  assert.match((await submit(page, `${tab}/rules/new`, { conditions: 'colour red' }, { fails: true })).error, /colour/);
  await screenshot(page, 'access-rule');
  await submit(page, `${tab}/rules/new`, { If: 'Path is at or below', 'Value 1': '/public', Action: 'allow' }, { preview: false });

  const explain = () => visit(page, `${tab}?from=203.0.113.7&path=/public/a`);
  assert.match(await explain(), /Has no access\s+203.0.113.7 has no access: rule 10 deny/);
  await screenshot(page, 'access-explain');
  assert.match(await visit(page, `${tab}/rules/20/move/up`), /get more access than now/);
  await assertApplied((await submit(page, `${tab}/rules/20/move/up`)).file, read);
  assert.match(await explain(), /Has access\s+203.0.113.7 has access: rule 10 allow/);
  assert.match(await visit(page, `${tab}?from=here`), /Enter an IP address/);

  await submit(page, `${tab}/rules/10/edit`, { Number: '30', Action: 'off' });
  assert.deepEqual((await read()).rules, { 20: 'deny net 203.0.113.0/24', 30: 'off path /public/*' });
  assert.match((await submit(page, `${tab}/rules/20/remove`)).command, /--no-rule 20$/);
  assert.deepEqual(Object.keys((await read()).rules), ['30']);
});

test('links and tokens are shown once, and can be revoked', async () => {
  const { tab, endpoint } = await createResource('gallery');
  await api('POST', `${endpoint}/access`, { access: 'protected' });
  const page = await open('administrator');
  const secret = () => page.locator('.copy code').textContent();
  const link = await submit(page, `${tab}/links/new`, { Name: '<script>grandma', uses: '3' });
  assert.match(link.command, /^pangolinctl access link create .* --for 7d --uses 3$/);
  const url = await secret();
  assert.match(url, /^https:\/\/gallery.lab.test:\d+\/.pangolin\/link\//);
  await screenshot(page, 'access-link');
  assert.match((await submit(page, `${tab}/tokens/new`, { Name: 'tv', kind: 'address', 'Valid for': 'No limit' })).command, /--for unlimited --in-address$/);
  assert.match(await secret(), /\/.pangolin\/t\//);

  const keys = async () => (await api('GET', `${endpoint}/access-keys`)).accessKeys;
  const { accessKeyId, usesLeft } = (await keys()).find(key => key.kind === 'link');
  assert.equal(usesLeft, 3);
  const text = await visit(page, `${tab}?from=192.0.2.1&key=${accessKeyId}`);
  assert.ok(text.includes('<script>grandma') && text.includes('Has access') && !text.includes(url.split('.').at(-1)), text);
  assert.match(await page.locator('#valid-keys').innerText(), /<script>grandma \(.*link\)/);
  await submit(page, `${tab}/keys/${accessKeyId}/revoke`);
  assert.deepEqual((await keys()).map(key => [key.name, key.expiresAt]), [['tv', null]]);

  const viewer = await open('viewer', { width: 390, dark: true });
  assert.doesNotMatch(await visit(viewer, tab), /Revoke|Make public|Add a rule/);
  await axe(viewer);
  await screenshot(viewer, 'access-narrow');
  await visit(await open(await createUser('org-administrator', { org: 'acme' })), tab, 404);
});
