// Finds the pages that no test has opened, and the forms that no test has sent.
const fs = require('node:fs');
const path = require('node:path');

const SOURCES = path.join(__dirname, '../../../control/dashboard/src');

/** Paths that the tests don't use, each with the reason. */
const EXCEPTIONS = { '/floating/move': 'an address can only move between hosts with their own networks' };

/** Returns the routes that a file registers, with a literal or with one of its constants. */
function readRoutes(file) {
  const source = fs.readFileSync(path.join(SOURCES, file), 'utf8');
  return [...source.matchAll(/routes\s*\.(page|form)\(\s*(?:"([^"]+)"|([^,]+))/g)].map(([call, kind, literal, name]) => {
    const pattern = literal ?? source.split(`const ${name}: &str = "`)[1]?.split('"')[0];
    if (!pattern) throw new Error(`${file}: can't find the path of ${call}; use a literal, or a constant of the same file`);
    return { kind, pattern, expression: new RegExp(`^${pattern.replace(/\{\w+\}/g, '[^/]+')}$`) };
  });
}

/** All pages and forms of the dashboard, as `{ kind, pattern }`. Of several that match a path, the first one applies. */
const ROUTES = fs
  .readdirSync(SOURCES, { recursive: true })
  .filter(file => file.endsWith('.rs'))
  .flatMap(readRoutes)
  .sort((a, b) => a.pattern.split('{').length - b.pattern.split('{').length);

const routeOf = pathname => ROUTES.find(route => route.expression.test(pathname));

/** Records that a test has opened a page, or has made a change with a form. */
function record(run, kind, pathname) {
  const route = routeOf(pathname);
  if (route?.kind === kind) fs.appendFileSync(path.join(run, 'covered'), `${route.pattern}\n`);
}

function uncovered(run) {
  const covered = fs.readFileSync(path.join(run, 'covered'), { encoding: 'utf8', flag: 'a+' }).split('\n');
  return ROUTES.filter(({ pattern }) => !covered.includes(pattern) && !(pattern in EXCEPTIONS));
}

module.exports = { ROUTES, record, routeOf, uncovered };
