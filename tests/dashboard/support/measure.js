// What the benchmarks for the dashboard and for the hardware share.
const fs = require('node:fs');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');
const { parseArgs } = require('node:util');
const { until } = require('./processes');

/** The counter of a thread disappears with the thread. Idle threads of a node end after 10 seconds, so this is often enough. */
const SAMPLE_MS = 2000;
/** The leader records a problem after 8 seconds, and looks for problems at least every 3 seconds. */
const QUIET_MS = 12_000;

const round = number => Math.round(number * 100) / 100;
const median = numbers => round(numbers.toSorted((a, b) => a - b)[numbers.length >> 1]);

/** Returns `programs`, and the options with these defaults. They are numbers, or lists of numbers. */
function readOptions(defaults) {
  const { values } = parseArgs({ options: Object.fromEntries(['programs', ...Object.keys(defaults)].map(name => [name, { type: 'string' }])) });
  const read = (name, usual) => (Array.isArray(usual) ? values[name].split(',').map(Number) : Number(values[name]));
  const options = Object.entries(defaults).map(([name, usual]) => [name, name in values ? read(name, usual) : usual]);
  return { ...Object.fromEntries(options), programs: path.resolve(values.programs) };
}

/** Returns a function that returns the processor time of a process so far, in seconds. It has a resolution of nanoseconds. */
function processorClock(pid) {
  const threads = new Map();
  return () => {
    for (const thread of fs.readdirSync(`/proc/${pid}/task`)) {
      try {
        threads.set(thread, parseInt(fs.readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8')));
      } catch (error) {
        if (!['ENOENT', 'ESRCH'].includes(error.code)) throw error;
      }
    }
    return [...threads.values()].reduce((sum, time) => sum + time) / 1e9;
  };
}

/** Runs `work`. Returns its duration, and the processor time that each node has used meanwhile, all in seconds. */
async function measureProcessor(cluster, work) {
  const clocks = cluster.nodes.map(({ pid }) => processorClock(pid));
  const used = () => clocks.map(read => read());
  const [before, began, sampling] = [used(), performance.now(), setInterval(used, SAMPLE_MS)];
  await work().finally(() => clearInterval(sampling));
  return { seconds: (performance.now() - began) / 1000, used: used().map((after, n) => after - before[n]) };
}

/** Waits until the state no longer changes, and creates a backup on each node, as they do every hour. */
async function settle(cluster) {
  let [known, since] = [undefined, 0];
  const isQuiet = async () => {
    await sleep(500);
    const { headers } = await cluster.request('/api/v1/whoami', { local: true });
    if (headers['pangolin-revision'] !== known) [known, since] = [headers['pangolin-revision'], Date.now()];
    return Date.now() - since > QUIET_MS;
  };
  await until('the end of all changes', isQuiet).catch(error => console.log(`warning: ${error.message}`));
  for (const node of cluster.nodes) await cluster.api('PUT', '/node/backup', {}, { node });
}

module.exports = { measureProcessor, median, readOptions, round, settle };
