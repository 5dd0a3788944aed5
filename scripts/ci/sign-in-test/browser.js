// Signs in with Chromium as people do: at Keycloak, with a passkey, and with a password that was set through a link in a mail.
// Arguments: address of the application, control host with its port, address of a node, mail server's API.
const { chromium } = require('playwright-core');

const [application, control, node, mailbox] = process.argv.slice(2);

const check = (what, found, expected) => {
  if (!found.includes(expected)) throw new Error(`${what}: expected ${JSON.stringify(expected)}, found ${JSON.stringify(found.slice(0, 500))}`);
  console.log(`${what}: fine`);
};

const main = async () => {
  const options = ['--no-sandbox', `--host-resolver-rules=MAP *.demo.test ${node}`];
  const browser = await chromium.launch({ executablePath: '/usr/bin/chromium', args: options });
  const context = await browser.newContext({ ignoreHTTPSErrors: true });
  const page = await context.newPage();
  const text = () => page.innerText('body');

  await page.goto(`${application}/a?b=1`);
  await page.click('text=Continue with Keycloak');
  await page.fill('#username', 'ada');
  await page.fill('#password', 'correct-horse');
  await page.click('#kc-login');
  await page.waitForURL(`${application}/a?b=1`);
  check('signed in at Keycloak', await text(), 'hello');

  const devices = await context.newCDPSession(page);
  await devices.send('WebAuthn.enable');
  const passkeys = { protocol: 'ctap2', transport: 'internal', hasResidentKey: true, hasUserVerification: true, isUserVerified: true };
  await devices.send('WebAuthn.addVirtualAuthenticator', { options: { ...passkeys, automaticPresenceSimulation: true } });
  await page.goto(`https://${control}/account`);
  await page.click('text=Add a passkey');
  await page.waitForSelector('text=The passkey was added.');
  await context.clearCookies();
  // The virtual device answers the request of the page without a click.
  await page.goto(`${application}/b`);
  await page.waitForURL(`${application}/b`);
  check('signed in with a passkey', await text(), 'hello');

  await context.clearCookies();
  const { messages } = await (await fetch(`${mailbox}/api/v1/messages`)).json();
  const mail = await (await fetch(`${mailbox}/api/v1/message/${messages[0].ID}`)).json();
  check('sender of the invitation', mail.From.Address, 'lab@example.com');
  await page.goto(mail.Text.match(/https:\S+/)[0]);
  await page.fill('#password', 'battery-staple');
  await page.click('text=Save');
  await page.waitForSelector('text=Sessions');
  check('invited by mail', await text(), 'bob@example.com');
  await browser.close();
};

main().catch(error => {
  console.error(error);
  process.exit(1);
});
