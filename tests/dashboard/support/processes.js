// Starts and ends the programs of a run. Each writes its output to a file in the directory of the run, which identifies it.
const { execFile, spawn } = require('node:child_process');
const fs = require('node:fs');
const net = require('node:net');
const os = require('node:os');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');

/** Time limit for every step, on a very busy machine. */
const TIMEOUT_MS = 60_000;

/** Calls `check` until it returns a true value without an error, and returns that value. */
async function until(what, check, timeout = TIMEOUT_MS) {
  const end = Date.now() + timeout;
  for (;;) {
    let failure;
    try {
      const result = await check();
      if (result) return result;
    } catch (error) {
      failure = error;
    }
    if (Date.now() > end) throw new Error(`timed out waiting for ${what}${failure ? `: ${failure.message}` : ''}`);
    await sleep(50);
  }
}

/** Waits for a promise that has no time limit of its own. */
async function within(what, promise, timeout = TIMEOUT_MS) {
  let timer;
  const expired = new Promise((_, reject) => {
    timer = setTimeout(() => reject(new Error(`timed out waiting for ${what}`)), timeout);
  });
  try {
    return await Promise.race([promise, expired]);
  } finally {
    clearTimeout(timer);
  }
}

/** The user's variables must not direct a program to another cluster. */
const environment = () => Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^PANGOLIN_(?!PACKAGES)/.test(name)));

/** Runs a program to its end. Returns its exit status and output. */
function execute(program, words, { input = '', ...options } = {}) {
  return new Promise(resolve => {
    const settings = { env: environment(), timeout: 2 * TIMEOUT_MS, maxBuffer: 1 << 28, ...options };
    const child = execFile(program, words.map(String), settings, (error, stdout, stderr) =>
      resolve({ status: error ? (error.code ?? error.signal) : 0, stdout, stderr }),
    );
    // A program can end without reading its input.
    child.stdin.on('error', () => {}).end(input);
  });
}

/** Runs a program that must succeed. Returns its standard output. */
async function succeed(program, words, options) {
  const { status, stdout, stderr } = await execute(program, words, options);
  if (status !== 0) throw new Error(`${path.basename(program)} ${words.join(' ')} failed (${status}):\n${stdout}${stderr}`);
  return stdout;
}

/** Returns the file to which a process writes its output. Nothing if it has ended. */
function outputOf(pid) {
  try {
    return fs.readlinkSync(`/proc/${pid}/fd/1`);
  } catch {
    return '';
  }
}

function sendSignal(pid, signal) {
  try {
    process.kill(pid, signal);
  } catch (error) {
    if (error.code !== 'ESRCH') throw error;
  }
}

/** A program in the background. Its process ID is in a file, so every test file can control it. */
class Daemon {
  constructor(log, program, words, options = {}) {
    Object.assign(this, { log, program, words, options });
  }

  /** The process ID, if it runs. */
  get pid() {
    const pid = fs.existsSync(`${this.log}.pid`) && Number(fs.readFileSync(`${this.log}.pid`, 'utf8'));
    return pid && outputOf(pid) === this.log ? pid : undefined;
  }

  get output() {
    return fs.readFileSync(this.log, 'utf8');
  }

  spawn() {
    if (this.pid) return this;
    const log = fs.openSync(this.log, 'a');
    const options = { env: environment(), ...this.options, detached: true, stdio: ['ignore', log, log] };
    const child = spawn(this.program, this.words.map(String), options);
    fs.closeSync(log);
    fs.writeFileSync(`${this.log}.pid`, String(child.pid));
    child.unref();
    return this;
  }

  signal(signal) {
    const { pid } = this;
    if (pid) sendSignal(pid, signal);
  }

  /** Sends a signal, and waits until the process has ended. */
  async kill(signal = 'SIGKILL') {
    this.signal(signal);
    await until(`the end of ${this.log}`, () => !this.pid);
  }

  stop() {
    return this.kill('SIGTERM');
  }
}

/** Returns a free TCP port below the range that the kernel uses for outgoing connections. */
function freePort(address = '127.0.0.1') {
  return until('a free port', () => {
    const [server, port] = [net.createServer(), 22_000 + Math.floor(Math.random() * 10_000)];
    return new Promise(resolve => server.on('error', () => resolve()).listen(port, address, () => server.close(() => resolve(port))));
  });
}

/** Creates the directory of a run. When this process ends, even by SIGKILL, another one ends its programs and deletes it. */
function createRunDirectory() {
  const directory = fs.realpathSync(fs.mkdtempSync(path.join(os.tmpdir(), 'pangolin-dashboard-')));
  // Postgres runs as another user, in a directory below this one.
  fs.chmodSync(directory, 0o711);
  const cleaner = spawn(process.execPath, [__filename, directory], { detached: true, stdio: ['pipe', 'ignore', 'inherit'] });
  cleaner.unref();
  cleaner.stdin.unref();
  return directory;
}

/** Ends the programs of a run, and deletes its directory. */
async function removeRunDirectory(directory) {
  const running = () => fs.readdirSync('/proc').filter(pid => /^\d+$/.test(pid) && outputOf(pid).startsWith(`${directory}/`));
  // After SIGKILL alone, the shared memory of Postgres would remain.
  for (const signal of ['SIGINT', 'SIGKILL']) {
    for (const pid of running()) sendSignal(Number(pid), signal);
    await until('the end of all programs', () => running().length === 0, 1000).catch(() => {});
  }
  fs.rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
}

if (require.main === module) process.stdin.on('close', () => removeRunDirectory(process.argv[2])).resume();

module.exports = { Daemon, TIMEOUT_MS, createRunDirectory, execute, freePort, removeRunDirectory, succeed, until, within };
