// Finds the pages that no test has opened, and the forms that no test has sent.
const fs = require('node:fs');
const path = require('node:path');

const SOURCES = ['control/dashboard/src', 'protocols/wire/src/endpoints'].map(folder => path.join(__dirname, '../../..', folder));
/** It registers the forms that the endpoints declare. */
const ENGINE = 'operations/form.rs';
/** A page or a form that the dashboard registers, or a form that an endpoint declares. */
const ROUTE = /(?:routes\s*\.(page|form)\(|\.form\((?="\/)|\.form_for\("[^"]+",(?= "))\s*(?:"([^"]+)"|([^,]+))/g;

/** Paths that the tests don't use, each with the reason. */
const EXCEPTIONS = { '/floating/move': 'an address can only move between hosts with their own networks' };

/** Returns the routes that a file registers, with a literal or with one of its constants. */
function readRoutes(file) {
  const source = fs.readFileSync(file, 'utf8');
  return [...source.matchAll(ROUTE)].flatMap(([call, kind = 'form', literal, name]) => {
    const pattern = literal ?? source.split(`const ${name}: &str = "`)[1]?.split('"')[0];
    // A page that adds to declared forms repeats their paths.
    if (!pattern && source.includes('operations::form(')) return [];
    if (!pattern) throw new Error(`${file}: can't find the path of ${call}; use a literal, or a constant of the same file`);
    return { kind, pattern, expression: new RegExp(`^${pattern.replace(/\{\w+\}/g, '[^/]+')}$`) };
  });
}

/** All pages and forms of the dashboard, as `{ kind, pattern }`. Of several that match a path, the first one applies. */
const ROUTES = SOURCES.flatMap(folder => fs.readdirSync(folder, { recursive: true }).map(file => path.join(folder, file)))
  .filter(file => file.endsWith('.rs') && !file.endsWith(ENGINE))
  .flatMap(readRoutes)
  .filter((route, position, all) => all.findIndex(({ expression }) => expression.source === route.expression.source) === position)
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
