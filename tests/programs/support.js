// Three nodes with HTTP/3, and a site with a connector. scripts/ci/programs-test.sh runs the tests.
const fs = require('node:fs');
const path = require('node:path');
const { Cluster } = require('../dashboard/support/cluster');
const { Daemon, createRunDirectory, until } = require('../dashboard/support/processes');

async function setHttp3(node) {
  fs.writeFileSync(node.config, fs.readFileSync(node.config, 'utf8').replace('[edge]\n', '[edge]\nhttp3 = true\n'));
  if (node.pid) await node.stop().then(() => node.start());
}

async function start() {
  const cluster = await Cluster.init(path.join(createRunDirectory(), 'cluster'), process.env.PROGRAMS, 'real.test');
  await setHttp3(cluster.nodes[0]);
  await until('HTTPS', () => cluster.api('GET', '/whoami'));
  await cluster.grow(3);
  const run = line => cluster.ctl(...line.split(' '));
  await run('org create real');
  await cluster.connectSite('real', 'home');
  const file = name => path.join(cluster.directory, name);
  return Object.assign(cluster, {
    run,
    file,
    publish: (name, to, options = '--public') => run(`publish ${name}.real.test --to ${to} ${options}`),
    daemon: (name, program, words) => new Daemon(file(`${name}.log`), program, words, { cwd: cluster.directory }).spawn(),
  });
}

module.exports = { setHttp3, start };
