// Fills in and sends the forms of the dashboard, and checks the commands that they show.
const assert = require('node:assert/strict');
const { execute, within } = require('./processes');

/** Runs in the page: sets the fields of a form. Returns the names of its file inputs, by their keys. */
function setFields(form, values) {
  const clean = element => element?.textContent.replace(/\s+/g, ' ').trim();
  const inputs = [...form.elements].filter(input => input.matches('input:not([type=hidden]), select, textarea'));
  const labelOf = input => clean(input.labels[0]);
  const legendOf = input => clean(input.closest('fieldset')?.querySelector('legend'));
  const files = {};
  for (const [key, value] of Object.entries(values)) {
    const found = [input => input.name, labelOf, legendOf].map(read => inputs.filter(input => read(input) === key)).find(list => list.length);
    if (!found) throw new Error(`no field ${key}; the form has: ${inputs.map(input => `${input.name} (${labelOf(input)})`).join(', ')}`);
    const [input] = found;
    input.closest('details')?.setAttribute('open', '');
    const choose = (options, textOf) =>
      [value].flat().map(String).map(wanted => {
        const tests = [option => option.value === wanted, option => textOf(option) === wanted, option => textOf(option).startsWith(wanted)];
        const chosen = tests.map(matches => options.find(matches)).find(Boolean);
        if (!chosen) throw new Error(`${key} has no option ${wanted}, only: ${options.map(textOf).join(', ')}`);
        return chosen;
      });
    if (input.type === 'file') files[key] = input.name;
    else if (input.matches('select')) choose([...input.options], clean)[0].selected = true;
    else if (!['checkbox', 'radio'].includes(input.type)) input.value = [value].flat().join('\n');
    else if (typeof value === 'boolean') input.checked = value;
    else {
      const chosen = choose(found, labelOf);
      for (const option of found) option.checked = chosen.includes(option);
    }
  }
  return files;
}

async function fill(form, values) {
  const plain = Object.entries(values).map(([key, value]) => [key, Buffer.isBuffer(value) ? '' : value]);
  for (const [key, name] of Object.entries(await form.evaluate(setFields, Object.fromEntries(plain)))) {
    const file = { name: 'upload', mimeType: 'application/octet-stream', buffer: Buffer.from(values[key]) };
    await form.locator(`[name="${name}"]`).setInputFiles(file);
  }
}

/** Presses a button. Returns the `status` of the response to the form, and the `download` if it is a file. */
async function press(page, button) {
  const invalid = await button.evaluate(({ form, formNoValidate }) =>
    formNoValidate ? [] : [...form.querySelectorAll(':is(input, select, textarea):invalid')].map(input => input.name),
  );
  assert.deepEqual(invalid, [], 'the browser does not send the form, because required fields are empty');
  const isForm = response => response.request().isNavigationRequest() && response.request().method() === 'POST';
  let finish;
  const finished = new Promise(resolve => (finish = resolve));
  page.once('load', finish).once('download', finish);
  try {
    const [response] = await Promise.all([page.waitForResponse(isForm), button.click()]);
    const result = await within('the page after a form', finished);
    return { status: response.status(), download: result === page ? undefined : result };
  } finally {
    page.off('load', finish).off('download', finish);
  }
}

/** Splits a line into words as a shell does, up to the first redirection, pipe or comment. */
function splitWords(line) {
  const words = line.match(/(?:'[^']*'|"[^"]*"|\\.|[^\s'"\\])+/g);
  const end = words.findIndex(word => /^[<>|#&;]/.test(word));
  return words.slice(0, end < 0 ? undefined : end).map(word => word.replace(/'([^']*)'|"([^"]*)"|\\(.)/g, '$1$2$3'));
}

/** Checks that pangolinctl accepts the syntax of commands. It refuses these two options together after parsing, so nothing runs. */
async function checkSyntax(cluster, commands) {
  const conflict = ['--socket', `${cluster.directory}/none.sock`, '--endpoint', cluster.url(cluster.nodes[0].address)];
  for (const line of commands.split('\n').filter(text => text.startsWith('pangolinctl '))) {
    const words = splitWords(line).map(word => word.replace(/\$\{\w+_HEADERS:\?\}/, '[]'));
    const { stderr } = await execute(cluster.program('pangolinctl'), [...conflict, ...words.slice(1)]);
    assert.ok(stderr.includes('--socket and --endpoint contradict'), `pangolinctl does not accept: ${line}\n${stderr}`);
  }
}

/** Returns the errors that a form shows. */
async function errorsOf(page) {
  return (await page.locator('main .error, main [role=alert], main:not(:has(form.change)) .gate').allTextContents()).join(' ').trim();
}

/** Sends the form whose action has this path. See `submit` in harness.js. */
async function sendForm(cluster, page, path, values, { preview = true, fails = false }) {
  const form = page.locator(`form.change:is([action="${path}"], [action^="${path}?"])`).first();
  assert.ok(await form.count(), `${page.url()} has no form for ${path}: ${await page.locator('h1').allTextContents()}`);
  const result = {};
  if (preview && !fails) {
    await fill(form, values);
    const { status } = await press(page, form.locator('button[name=_preview]'));
    assert.equal(status, 200, `"Show as command" of ${path}: ${await errorsOf(page)}`);
    const read = sections => sections.map(section => section.querySelector('pre')?.textContent ?? '');
    [result.command, result.file] = await page.locator('#equivalents > *').evaluateAll(read);
    assert.ok(result.command, `${path} shows no command`);
    await checkSyntax(cluster, result.command);
  }
  await fill(form, values);
  const save = () => press(page, form.locator('p.row > button:not([name])').last());
  Object.assign(result, await save());
  // A change that affects logged requests is saved with the second click.
  [result.effects] = await page.locator('#effects').allTextContents();
  if (result.effects && !(await errorsOf(page))) Object.assign(result, await save());
  result.error = await errorsOf(page);
  assert.equal(result.status >= 400, fails, `${path} returned ${result.status}: ${result.error}`);
  result.notice = (await page.locator('.toast > span').allTextContents()).join();
  return result;
}

module.exports = { checkSyntax, fill, press, sendForm, splitWords };
