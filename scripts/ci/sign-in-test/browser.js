// Signs in with Chromium as people do: at two providers, with a passkey, and with a password that was set through a link in a mail.
// Then it changes the people at the providers. Arguments: address of the application, control host with its port, address of a node,
// mail server's API, address of Keycloak, file with the users of oidc-provider, and the command line of pangolinctl.
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');
const { chromium, request } = require('playwright-core');

const [application, control, node, mailbox, keycloak, strictUsers, program, ...options] = process.argv.slice(2);

const ctl = (...words) => execFileSync(program, [...options, ...words], { encoding: 'utf8' });
const sessions = email => JSON.parse(ctl('-o', 'json', 'user', 'sessions', email)).sessions.length;

// Waits until `read` returns a text that contains the expected one.
const check = async (what, read, expected) => {
  const end = Date.now() + 60_000;
  for (;;) {
    const found = String(await read());
    if (found.includes(expected)) return console.log(`${what}: fine`);
    if (Date.now() > end) throw new Error(`${what}: expected ${JSON.stringify(expected)}, found ${JSON.stringify(found.slice(0, 500))}`);
    await sleep(500);
  }
};

// Opens the application in a new browser profile, and chooses a provider.
const visit = async (browser, provider) => {
  const page = await (await browser.newContext({ ignoreHTTPSErrors: true })).newPage();
  page.setDefaultTimeout(90_000);
  await page.goto(`${application}/a?b=1`);
  if (provider) await page.click(`text=Continue with ${provider}`);
  return page;
};

const arrive = async (what, page) => {
  await page.waitForURL(`${application}/a?b=1`);
  await check(what, () => page.innerText('body'), 'hello');
};

// Uses the session, and returns the page to which this leads.
const use = async (page, address = `${application}/a?b=1`) => {
  // The cluster cuts off an open request when its session ends.
  return page.goto(address).then(() => page.innerText('body'), String);
};

const signInAtKeycloak = async (browser, name) => {
  const page = await visit(browser, 'Keycloak');
  await page.fill('#username', name);
  await page.fill('#password', 'correct-horse');
  await page.click('#kc-login');
  return page;
};

// Sends a request about a user to Keycloak's API for administrators.
const administer = async (method, name, path, data) => {
  const api = await request.newContext({ baseURL: keycloak, ignoreHTTPSErrors: true, failOnStatusCode: true, timeout: 90_000 });
  const form = { client_id: 'admin-cli', username: 'admin', password: 'admin', grant_type: 'password' };
  const tokens = await (await api.post('/realms/master/protocol/openid-connect/token', { form })).json();
  const headers = { authorization: `Bearer ${tokens.access_token}` };
  const [user] = await (await api.get(`/admin/realms/lab/users?exact=true&username=${name}`, { headers })).json();
  await api.fetch(`/admin/realms/lab/users/${user.id}${path}`, { method, headers, data: data && { ...user, ...data } });
  await api.dispose();
};

const usePasskeyAndSignOut = async browser => {
  const page = await signInAtKeycloak(browser, 'ada');
  await arrive('signed in at Keycloak', page);
  ctl('user', 'update', 'ada@example.com', '--local-credentials', 'true');
  const devices = await page.context().newCDPSession(page);
  await devices.send('WebAuthn.enable');
  const passkeys = { protocol: 'ctap2', transport: 'internal', hasResidentKey: true, hasUserVerification: true, isUserVerified: true };
  await devices.send('WebAuthn.addVirtualAuthenticator', { options: { ...passkeys, automaticPresenceSimulation: true } });
  await check('passkeys allowed', () => use(page, `https://${control}/account`), 'Add a passkey');
  await page.click('text=Add a passkey');
  await page.waitForSelector('text=The passkey was added.');
  await page.context().clearCookies();
  // The virtual device answers the request of the page without a click.
  await page.goto(`${application}/a?b=1`);
  await arrive('signed in with a passkey', page);
  await check('two sessions', () => sessions('ada@example.com'), '2');
  await administer('POST', 'ada', '/logout');
  await check('only the session with the passkey outlasts a logout at Keycloak', () => sessions('ada@example.com'), '1');
};

const leaveKeycloak = async browser => {
  await (await signInAtKeycloak(browser, 'cy')).waitForSelector('text=has not confirmed an email address');
  await check('the refusal names the claim', () => ctl('events', '--node', 'all'), 'email_verified is false');
  ctl('provider', 'set', 'keycloak', '--emails-verified', 'true');
  const [cy, dan] = [await signInAtKeycloak(browser, 'cy'), await signInAtKeycloak(browser, 'dan')];
  await arrive('signed in with an unverified address and a realm role', cy);
  await administer('PUT', 'cy', '', { email: 'cyrus@example.com' });
  await check('a changed address arrives', () => use(cy).then(() => ctl('user', 'list')), 'cyrus@example.com');
  await arrive('the session continues', cy);
  await administer('PUT', 'cy', '', { enabled: false });
  await check('a disabled user is signed out', () => use(cy), 'Continue with Keycloak');
  await check('the session of another user continues', () => use(dan), 'hello');
  await administer('DELETE', 'dan', '/groups/5b1f6d0e-7c55-4a43-9d52-0d3a1f0e9a01');
  await check('a role ends with the last group', () => use(dan), "don't have access");
  await administer('DELETE', 'dan', '');
  // Refused requests don't count as use.
  await check('a deleted user is signed out', () => use(dan, `https://${control}/account`), 'Continue with Keycloak');
};

const leaveStrictProvider = async browser => {
  const eve = { email: 'eve@example.com', email_verified: true, name: 'Eve', groups: ['editors'] };
  const store = users => {
    fs.writeFileSync(`${strictUsers}.new`, JSON.stringify(users));
    fs.renameSync(`${strictUsers}.new`, strictUsers);
  };
  store({ eve });
  const page = await visit(browser, 'strict');
  await page.fill('[name=login]', 'eve');
  await page.fill('[name=password]', 'any');
  await page.click('button:has-text("Sign-in")');
  await page.click('button:has-text("Continue")');
  await arrive('signed in at oidc-provider, with groups from the user info', page);
  for (const name of ['Eve Second', 'Eve Third']) {
    store({ eve: { ...eve, name } });
    await check('a changed name arrives with the latest token', () => use(page).then(() => ctl('user', 'list')), name);
  }
  store({});
  await check('a user who is gone is signed out', () => use(page), 'Continue with strict');
};

const acceptInvitation = async browser => {
  const page = await visit(browser);
  const { messages } = await (await fetch(`${mailbox}/api/v1/messages`)).json();
  const mail = await (await fetch(`${mailbox}/api/v1/message/${messages[0].ID}`)).json();
  await check('sender of the invitation', () => `${mail.From.Name} ${mail.From.Address}`, 'Lab, Inc. lab@example.com');
  await page.goto(mail.Text.match(/https:\S+\/set-password\/\S+/)[0]);
  await page.fill('#password', 'battery-staple');
  await page.click('button.primary');
  await check('invited by mail', () => page.waitForSelector('text=Sign out').then(() => page.innerText('body')), 'bob@example.com');
};

const main = async () => {
  // The pages of oidc-provider would load fonts from the internet.
  const args = ['--no-sandbox', `--host-resolver-rules=MAP *.demo.test ${node}, MAP localhost 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.*`];
  const browser = await chromium.launch({ executablePath: '/usr/bin/chromium', args });
  try {
    for (const part of [usePasskeyAndSignOut, leaveKeycloak, leaveStrictProvider, acceptInvitation]) await part(browser);
  } catch (error) {
    const page = browser.contexts().at(-1)?.pages()[0];
    console.error(`the last page: ${page?.url()}\n${await page?.innerText('body')}`);
    throw error;
  } finally {
    await browser.close();
  }
};

main().catch(error => {
  console.error(error);
  process.exit(1);
});
