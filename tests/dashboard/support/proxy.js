// Connects a browser to the nodes. Chromium's own rules can map a name to only one address, but the control host has several.
const { once } = require('node:events');
const http = require('node:http');
const net = require('node:net');

/** Starts a proxy that connects every host name to the first node that accepts a connection. Returns `{ url, close }`. */
async function startProxy(nodes, port) {
  const sockets = new Set();
  const server = http.createServer((_, response) => response.writeHead(502).end());
  server.on('connect', async (request, browser) => {
    sockets.add(browser.on('error', () => {}).on('close', () => sockets.delete(browser)));
    for (const { address } of request.url.endsWith(`:${port}`) ? nodes : []) {
      const node = net.connect({ host: address, port, noDelay: true });
      if (!(await once(node, 'connect').catch(() => false))) continue;
      node.on('error', () => {}).on('close', () => browser.end());
      browser.on('close', () => node.destroy()).write('HTTP/1.1 200 OK\r\n\r\n');
      browser.pipe(node).pipe(browser);
      return;
    }
    browser.end('HTTP/1.1 502 Bad Gateway\r\n\r\n');
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const close = () => {
    server.close();
    for (const socket of sockets) socket.destroy();
  };
  return { url: `http://127.0.0.1:${server.address().port}`, close };
}

module.exports = { startProxy };
