// Runs the demo, as scripts/demo.sh does after it has built the programs.
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const path = require('node:path');
const { TIMEOUT_MS, until } = require('./processes');

/** Returns the `link` to the dashboard, `type(command)` and `stop()`. The demo also ends with this process. */
async function startDemo(programs, ...options) {
  const words = ['--pdeathsig', 'TERM', path.join(programs, 'pangolin-chaos'), 'demo', ...options];
  const demo = spawn('setpriv', words, { stdio: ['pipe', 'pipe', 'inherit'] });
  const ended = once(demo, 'exit');
  let output = '';
  demo.stdout.on('data', text => (output += text));
  await until('the demo', () => output.includes('Ctrl-C') || demo.exitCode !== null, 5 * TIMEOUT_MS);
  if (demo.exitCode !== null) throw new Error(`the demo has ended:\n${output}`);
  const stop = () => {
    demo.kill();
    return ended;
  };
  return { link: output.match(/https?:\S+/)[0], type: command => demo.stdin.write(`${command}\n`), stop };
}

module.exports = { startDemo };
