// Adds live updates and copy buttons. Every page also works without this script.
"use strict";

/** The node sends a message at least every 2 seconds. After this time without one, the page connects again. */
const SILENCE_MS = 6000;
const RETRY_MS = 1000;
const TOAST_MS = 8000;

/** @param {ParentNode} root */
function showCopyButtons(root) {
  for (const button of root.querySelectorAll("[data-copy]")) button.removeAttribute("hidden");
}

/**
 * Changes a node to match another one. Unchanged nodes stay, so that focus, selection and open details remain.
 * @param {Node} current
 * @param {Node} next
 */
function morph(current, next) {
  if (current.isEqualNode(next)) return;
  if (!(current instanceof Element && next instanceof Element) || current.nodeName !== next.nodeName || current.id !== next.id) {
    current.parentNode?.replaceChild(next.cloneNode(true), current);
    return;
  }
  for (const name of current.getAttributeNames()) if (name !== "open" && !next.hasAttribute(name)) current.removeAttribute(name);
  for (const { name, value } of next.attributes) if (current.getAttribute(name) !== value) current.setAttribute(name, value);
  next.childNodes.forEach((child, index) => {
    const known = current.childNodes[index];
    if (known) morph(known, child);
    else current.append(child.cloneNode(true));
  });
  while (current.childNodes.length > next.childNodes.length) current.lastChild?.remove();
}

/** @param {string} html */
function update(html) {
  const page = new DOMParser().parseFromString(html, "text/html");
  showCopyButtons(page);
  for (const next of page.querySelectorAll("[id^='live-']")) {
    const current = document.getElementById(next.id);
    if (current) morph(current, next);
  }
}

/** @type {EventSource | undefined} */
let stream;
let timer = 0;
let lastMessage = new Date();

/** @param {string} text Why there are no updates. Empty while there are. */
function showBreak(text) {
  const [link, notice] = [document.getElementById("live-link"), document.getElementById("no-updates")];
  if (!link || !notice || notice.textContent === text) return;
  notice.textContent = text;
  notice.hidden = !text;
  link.hidden = Boolean(text);
}

function disconnect() {
  clearTimeout(timer);
  stream?.close();
}

// The control host has the addresses of all nodes, so the browser tries another one.
function reconnect() {
  disconnect();
  showBreak(`No updates since ${lastMessage.toISOString().slice(11, 19)}, trying another node`);
  timer = setTimeout(connect, RETRY_MS);
}

function expectMessage() {
  clearTimeout(timer);
  timer = setTimeout(reconnect, SILENCE_MS);
}

function connect() {
  disconnect();
  const address = document.body.dataset.live;
  if (!address || document.hidden) return;
  stream = new EventSource(address);
  expectMessage();
  stream.addEventListener("error", reconnect);
  stream.addEventListener("message", ({ data }) => {
    lastMessage = new Date();
    expectMessage();
    showBreak("");
    if (data.startsWith("<")) update(data);
  });
  // The page does not reload, because it might show a secret or contain what the user has typed.
  stream.addEventListener("end", ({ data }) => {
    disconnect();
    showBreak(data);
  });
}

document.addEventListener("click", async ({ target }) => {
  const button = target instanceof Element ? target.closest("[data-copy]") : null;
  const label = button?.firstChild;
  if (!button || !label) return;
  await navigator.clipboard.writeText(button.previousElementSibling?.textContent ?? "");
  label.textContent = "Copied";
  setTimeout(() => (label.textContent = "Copy"), 1500);
});

// The response to a second click would replace the first one, which is the only one that contains a new secret.
let lastSubmit = 0;
document.addEventListener("submit", event => {
  if (!(event.target instanceof HTMLFormElement) || event.target.method !== "post") return;
  if (Date.now() - lastSubmit < SILENCE_MS) event.preventDefault();
  else lastSubmit = Date.now();
});

document.addEventListener("visibilitychange", connect);
addEventListener("pagehide", disconnect);
addEventListener("pageshow", () => {
  lastSubmit = 0;
  connect();
});
showCopyButtons(document);
setTimeout(() => document.querySelector(".toast")?.remove(), TOAST_MS);
