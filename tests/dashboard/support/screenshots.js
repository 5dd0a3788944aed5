// Saves screenshots of the demo. See scripts/screenshots.sh.
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');
const { parseArgs } = require('node:util');
const { LAUNCH, chromium } = require('./browser');
const { startDemo } = require('./demo');

async function main() {
  const text = { type: 'string' };
  const { values: options } = parseArgs({ options: { programs: text, out: text, seconds: { ...text, default: '120' } } });
  const [demo, browser] = await Promise.all([startDemo(options.programs), chromium.launch(LAUNCH)]);
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, reducedMotion: 'reduce' });
  const save = async (name, address) => {
    const file = path.join(options.out, `dashboard-${name}.png`);
    await page.goto(new URL(address, demo.link).href);
    await page.getByText('not checked').first().waitFor({ state: 'hidden' });
    await page.screenshot({ path: file, caret: 'initial' });
    console.log(file);
  };
  await page.goto(demo.link);
  await sleep(1000 * Number(options.seconds));
  await save('resource', '/resources/demo/shop');
  await save('overview', '/');
  await page.emulateMedia({ colorScheme: 'dark' });
  demo.type('kill n3');
  await page.getByText('2 of 3 nodes are up').first().waitFor();
  // Sites move to other nodes, and the problem appears.
  await sleep(15_000);
  await save('node-down', '/');
  await Promise.all([browser.close(), demo.stop()]);
}

main();
