// Runs the commands for connectors that pages show.
const fs = require('node:fs');
const path = require('node:path');
const { Daemon } = require('./processes');

/** Returns the command below a choice on the open page, such as "Newt". */
const shownCommand = (page, choice) =>
  page.locator('details.choice', { has: page.locator('summary').getByText(choice, { exact: true }) }).locator('pre').textContent();

/** Runs the command for a host without root exactly as the page shows it, in a new home directory. */
async function runShownConnector(cluster, page) {
  const [program, ...words] = (await shownCommand(page, 'Linux without root')).split(' ');
  const home = fs.mkdtempSync(path.join(cluster.directory, 'connector-'));
  const env = { HOME: home, PANGOLIN_BACKEND: 'in-process' };
  const connector = new Daemon(path.join(home, 'log'), cluster.program(program), words, { env }).spawn();
  cluster.extras.push(connector);
  return connector;
}

module.exports = { runShownConnector, shownCommand };
