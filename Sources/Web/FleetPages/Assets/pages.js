// Adds refreshes, dialogs, keys and events to pages that also work without it. The server renders everything else.
// It must run in Safari 15.0.

const TIMEOUT_MS = 30000;
const PING_SECONDS = 5;

const $ = (selector, root = document) => root.querySelector(selector);
const element = (name, properties) => Object.assign(document.createElement(name), properties);
const main = $("main"), dialog = $("dialog"), connection = $("#connection");
// Empty if the server has no events for pages. Then they only refresh.
const eventModule = document.body.dataset.events;
const parse = (html) => new DOMParser().parseFromString(html, "text/html");
const mainOf = (html) => $("main", parse(html));
// On a page with a script of its own: what its `start` returned, and the state of its connection for events.
let extension, extensionLoaded, eventState = "live";

// Refreshing

let loadedAt = Date.now(), fault, timer, request, isDue = false;

// A row keeps its elements when others come and go, so typed text and the focus never move to another row.
// Hidden fields say what a form acts on, such as the number of a question. If they change, it is another form.
function identity(node) {
  const name = node.cells?.[0].firstChild;
  const fields = node.nodeName === "FORM" ? [...node.querySelectorAll("[type=hidden]")].map((input) => input.value) : [];
  return `${node.nodeName} ${node.getAttribute?.("id") ?? node.ariaLabel ?? name?.href ?? name?.textContent} ${fields}`;
}

// Makes `shown` look like `next`, and touches only what differs.
function update(shown, next) {
  if (shown.isEqualNode(next)) return;
  if (shown.nodeType !== Node.ELEMENT_NODE) return void (shown.data = next.data);
  for (const name of shown.getAttributeNames()) if (name !== "open" && !next.hasAttribute(name)) shown.removeAttribute(name);
  for (const {name, value} of next.attributes) if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  const unused = new Map();
  for (const child of shown.childNodes) {
    const key = identity(child);
    if (!unused.get(key)?.push(child)) unused.set(key, [child]);
  }
  const children = [...next.childNodes].map((child) => {
    const match = unused.get(identity(child))?.shift();
    if (match) update(match, child);
    return match ?? child;
  });
  for (const child of [...unused.values()].flat()) child.remove();
  let place = shown.firstChild;
  children.forEach((child, index) => {
    // When a node moves down a long list, that must not move all the others up: each would be styled and laid out again.
    const isInOrder = child.parentNode === shown && child.nextSibling === children[index + 1];
    if (child === place || isInOrder && place?.compareDocumentPosition(child) & Node.DOCUMENT_POSITION_FOLLOWING) place = child.nextSibling;
    else shown.insertBefore(child, place);
  });
}

// A page with its own script shows urgent things, which cannot wait for a selection to end.
const isSelecting = () => !extension && !getSelection().isCollapsed && main.contains(getSelection().anchorNode);

async function load() {
  await extensionLoaded;
  // A page that does not refresh still shows whether the server is there.
  const refreshes = main.dataset.refresh > 0;
  const response = await fetch(refreshes ? location.href : "/healthz", {signal: request.signal});
  isFromFleet(response);
  if (response.redirected) return location.assign(response.url);
  const next = mainOf(await response.text());
  fault = response.ok ? undefined : response.status === 503 && next ? "No database" : `Error ${response.status}`;
  // Such a page has gone, or an error page gives way to one.
  if (next && (extension ? response.status === 404 : $("#extension", next.ownerDocument))) return location.reload();
  if (fault || !refreshes || isSelecting()) return;
  const focused = document.activeElement;
  showTimes(next);
  extension?.prepare(next);
  update(main, next);
  if (focused !== document.activeElement) focused.focus({preventScroll: true});
  loadedAt = Date.now();
}

// A request that is under way can miss a change. So all calls during it cause one more.
async function refresh() {
  isDue = true;
  if (request) return;
  clearTimeout(timer);
  while (isDue) {
    [isDue, request] = [false, new AbortController()];
    const limit = setTimeout(() => {
      fault = "Offline";
      request.abort();
    }, TIMEOUT_MS);
    await load().catch((error) => {
      if (request.signal.aborted) return;
      fault = "Offline";
      console.warn(error);
    });
    clearTimeout(limit);
  }
  request = undefined;
  scheduleRefresh();
}

const refreshIfVisible = () => document.hidden || refresh();

function scheduleRefresh() {
  showConnection();
  clearTimeout(timer);
  timer = setTimeout(refreshIfVisible, 1000 * (Number(main.dataset.refresh) || PING_SECONDS));
}

function span(seconds) {
  const [size, unit] = seconds < 100 ? [1, "s"] : seconds < 6000 ? [60, "min"] : seconds < 172800 ? [3600, "h"] : [86400, "d"];
  return `${Math.floor(seconds / size)} ${unit}`;
}

// Times. The server writes them in UTC. The viewer chooses between "ages", "local" and "utc", and the browser remembers that.

const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
// A browser can forbid storage.
let timeStyle = "ages";
try { timeStyle = localStorage.times ?? timeStyle; } catch (error) { console.warn(error); }
const isLocal = timeStyle === "local";
const zoneNames = new Intl.DateTimeFormat(undefined, {timeZoneName: "short"});
const zoneAt = (date) => zoneNames.formatToParts(date).find(({type}) => type === "timeZoneName").value;
// Such as 2026-01-31 08:00:00.000.
const clock = (date) => new Date(date - (isLocal ? 60000 * date.getTimezoneOffset() : 0)).toISOString().slice(0, 23).replace("T", " ");

function showAges(root) {
  for (const time of root.querySelectorAll("time:not([data-clock])")) {
    const date = new Date(time.dateTime), seconds = (Date.now() - date) / 1000;
    if (Number.isNaN(seconds)) continue;
    const age = seconds < -1 ? `in ${span(-seconds)}` : `${span(Math.abs(seconds))} ago`;
    time.title = timeStyle === "ages" ? date.toLocaleString(undefined, {timeZoneName: "short"}) : `${age}, ${time.dateTime}`;
    time.textContent = timeStyle === "ages" ? age : clock(date).slice(0, 19);
  }
}

// Converts the times in sentences, tooltips and logs too. Names and the content of jobs stay as they are.
function showTimes(root) {
  showAges(root);
  if (!isLocal) return;
  for (const name of root.querySelectorAll("[data-zone]")) name.textContent = zone;
  for (const time of root.querySelectorAll("[data-at]")) time.textContent = clock(new Date(time.dataset.at)).slice(11);
  const texts = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
  for (let text; text = texts.nextNode();) {
    if (text.parentElement.closest("a:not(svg a), h1, pre, code, samp, textarea, time, .log")) continue;
    text.data = text.data.replace(/(^|[\s(])(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d[\d:.]*)(?:Z| UTC)\b/g, (whole, before, day, time) => {
      const date = new Date(`${day}T${time}Z`);
      return Number.isNaN(+date) ? whole : `${before}${clock(date).slice(0, 11 + time.length)} ${zoneAt(date)}`;
    });
  }
}

function offerTimeStyles(select) {
  select.append(new Option("as ages", "ages"), new Option(`in your zone (${zone})`, "local"), new Option("in UTC", "utc"));
  select.value = timeStyle;
  select.parentElement.hidden = false;
  select.addEventListener("change", () => {
    localStorage.times = select.value;
    location.reload();
  });
}

// The server reads a time without a zone as UTC, so a search adds the viewer's offset.
function addOffset(input) {
  const [, day, time = "00:00", seconds = ":00"] = input.value.trim().match(/^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:[\d.]+)?)?$/) ?? [];
  const minutes = -new Date(`${day}T${time}`).getTimezoneOffset();
  if (Number.isNaN(minutes)) return;
  input.value = `${day} ${time}${seconds}${minutes < 0 ? "-" : "+"}${new Date(60000 * Math.abs(minutes)).toISOString().slice(11, 16)}`;
}

function showConnection() {
  const interval = Number(main.dataset.refresh), age = Number(main.dataset.age) + (Date.now() - loadedAt) / 1000;
  const [tone, word] = fault ? ["bad", fault]
    : !interval ? ["note", "Connected"]
    : isSelecting() ? ["note", "Paused"]
    : age > interval + 4 ? ["warning", "Stale"]
    : eventState === "connecting" ? ["note", "Connecting"]
    : eventState !== "live" ? ["warning", "Delayed"] : ["good", "Live"];
  connection.className = `badge ${tone}`;
  // Those who do not run the fleet only need to know whether they can trust the page.
  const plain = fault || word === "Stale" ? `Not updated for ${span(age)}` : {Live: "Up to date", Delayed: "A few seconds behind"}[word] ?? word;
  connection.textContent = "plain" in document.body.dataset ? plain : `${word} · ${span(age)} old`;
}

// Forms: a question or an error appears in a dialog, so the form keeps what was typed.

// Before Safari 15.4, it is an unknown element.
if (!dialog.showModal) {
  dialog.className = "imitated";
  dialog.showModal = () => {
    dialog.open = dialog.toggleAttribute("open", true);
    $("a, button", dialog)?.focus();
  };
  dialog.close = () => {
    dialog.open = dialog.toggleAttribute("open", false);
    dialog.replaceChildren();
  };
}

function problem(text) {
  const prompt = element("div", {className: "prompt"}), close = element("button", {textContent: "Close"});
  close.dataset.close = "";
  prompt.append(element("p", {role: "alert", textContent: text}), close);
  return prompt;
}

// How far the fleet's clock is ahead of the browser's, in milliseconds.
let clockOffset = 0;

// An answer without this header is from a proxy. The header has the fleet's time.
function isFromFleet(response) {
  const time = response.headers.get("X-Gaia-Fleet");
  if (time) clockOffset = time - Date.now();
  return Boolean(time);
}

// A UUID of version 7, which begins with the time.
function requestId() {
  const random = [...crypto.getRandomValues(new Uint8Array(18))].map((byte) => (byte & 15).toString(16)).join("");
  const time = (Date.now() + clockOffset).toString(16).padStart(12, "0");
  return `${time.slice(0, 8)}-${time.slice(8)}-7${random.slice(0, 3)}-8${random.slice(3, 6)}-${random.slice(6)}`;
}

// The ids of forms that got no answer, by their fields. If such a form is sent again, its action happens only once.
const unanswered = new Map();

async function send(form, button) {
  await extensionLoaded;
  const body = new URLSearchParams(new FormData(form));
  if (button?.name) body.append(button.name, button.value);
  if (!unanswered.has(`${body}`)) unanswered.set(`${body}`, requestId());
  const headers = {"Idempotency-Key": unanswered.get(`${body}`)};
  const response = await fetch(button?.getAttribute("formaction") ?? form.action, {method: "POST", body, headers});
  if (!isFromFleet(response)) throw new Error(`a proxy has answered ${response.status}`);
  if (response.status < 500) unanswered.delete(`${body}`);
  if (extension && new URL(response.url).searchParams.has("answered") && response.ok) {
    extension.answered(form, parse(await response.text()));
    return void sending.delete(form);
  }
  if (response.redirected) return location.replace(response.url);
  if (response.headers.get("Content-Type")?.includes("json")) return problem((await response.json()).detail);
  return mainOf(await response.text())?.firstElementChild ?? problem(`The server answered ${response.status}. Try again.`);
}

const sending = new WeakSet();
// Old browsers do not say which button has sent a form. Enter in a field also clicks one.
let clicked;
addEventListener("click", (event) => clicked = event.target.closest("button"), true);

addEventListener("submit", async (event) => {
  if (isLocal) event.target.querySelectorAll("[data-time]").forEach(addOffset);
  if (event.target.method !== "post") return;
  event.preventDefault();
  const form = event.target;
  if (sending.has(form)) return;
  sending.add(form);
  const prompt = await send(form, clicked?.form === form ? clicked : undefined)
    .catch(() => problem("The server did not answer. If you try again on this page, the action happens only once."));
  if (!prompt) return;
  sending.delete(form);
  dialog.close();
  showTimes(prompt);
  dialog.replaceChildren(prompt);
  dialog.showModal();
});

dialog.addEventListener("click", (event) => {
  if (!event.target.matches("[data-close]")) return;
  event.preventDefault();
  dialog.close();
});

dialog.addEventListener("close", () => dialog.open || dialog.replaceChildren());

// The buttons of a list act on the selected rows. Without a selection, they act on all matches.
function showSelection(event) {
  const boxes = [...main.querySelectorAll("[form=bulk]")], all = $("#select-all");
  if (event?.target === all) for (const box of boxes) box.checked = all.checked;
  const count = boxes.filter((box) => box.checked).length;
  Object.assign(all, {checked: count > 0 && count === boxes.length, indeterminate: count > 0 && count < boxes.length});
  $("#selection").textContent = count ? `${count} selected:` : "All matches:";
}

if ($("#bulk")) {
  main.addEventListener("change", showSelection);
  addEventListener("pageshow", showSelection);
}

// The graph of a run. Its zoom is kept on the root element, because a refresh resets all that is in the page.

const ZOOM_STEP = 1.5, ZOOM_MAX = 2;

// The point under `x` and `y` stays where it is. They count from the corner of the frame.
function zoom(scale, x = $(".graph").clientWidth / 2, y = $(".graph").clientHeight / 2) {
  const frame = $(".graph"), picture = $("svg", frame), root = document.documentElement;
  const {width, height} = picture.viewBox.baseVal, before = picture.getScreenCTM(), corner = frame.getBoundingClientRect();
  const point = new DOMPoint(corner.left + x, corner.top + y).matrixTransform(before.inverse());
  const fitting = Math.min(1, frame.offsetWidth / width, 512 / height), wanted = Math.min(scale(before.a), ZOOM_MAX);
  root.classList.toggle("zoomed", wanted > fitting * 1.01);
  root.style.setProperty("--graph-width", `${width * wanted}px`);
  const moved = point.matrixTransform(picture.getScreenCTM());
  frame.scrollBy(moved.x - corner.left - x, moved.y - corner.top - y);
}

if ($(".graph")) {
  document.documentElement.classList.add("can-zoom");
  const scales = {in: (now) => now * ZOOM_STEP, out: (now) => now / ZOOM_STEP, fit: () => 0, full: () => 1};
  // How far the mouse has moved with its button down.
  let dragged = 0;
  main.addEventListener("click", (event) => {
    if (event.target.dataset.zoom) zoom(scales[event.target.dataset.zoom]);
    if (dragged > 5 && event.detail && event.target.closest(".graph")) event.preventDefault();
  });
  // A pinch on a trackpad arrives as the wheel with Control.
  main.addEventListener("wheel", (event) => {
    const frame = event.ctrlKey && event.target.closest(".graph");
    if (!frame) return;
    event.preventDefault();
    const {left, top} = frame.getBoundingClientRect();
    zoom((now) => now * ZOOM_STEP ** Math.max(-1, Math.min(1, -event.deltaY / 50)), event.clientX - left, event.clientY - top);
  }, {passive: false});
  main.addEventListener("mousedown", (event) => {
    dragged = 0;
    if (event.target.closest(".zoomed .graph svg")) event.preventDefault();
  });
  main.addEventListener("mousemove", (event) => {
    if (event.buttons !== 1 || !event.target.closest(".zoomed .graph svg")) return;
    dragged += Math.abs(event.movementX) + Math.abs(event.movementY);
    $(".graph").scrollBy(-event.movementX, -event.movementY);
  });
}

// Keys

function moveFocus(step) {
  const rows = [...main.querySelectorAll("tbody tr")].filter((row) => $("a, button", row));
  rows[rows.indexOf(document.activeElement.closest("tr")) + step]?.querySelector("a, button").focus();
}

function press(event) {
  if (event.ctrlKey || event.metaKey || event.altKey || dialog.open) return;
  if (event.target.matches("input:not([type=checkbox]), textarea, select")) return event.key === "Escape" && event.target.blur();
  const keys = {"/": () => $("#find")?.focus(), j: () => moveFocus(1), k: () => moveFocus(-1), r: () => location.reload()};
  document.querySelectorAll($("#menu") ? "#menu a" : "nav a").forEach((link, index) => keys[index + 1] = () => link.click());
  if (!keys[event.key]) return;
  event.preventDefault();
  keys[event.key]();
}

// Events

// A browser remembers that an import of an address has failed, so each try adds another fragment.
async function importUntilLoaded(address) {
  for (let tries = 0; ; tries++) {
    const module = await import(`${address}#${tries}`).catch(console.warn);
    if (module) return module;
    await new Promise((resolve) => setTimeout(resolve, 1000 * PING_SECONDS));
  }
}

// The browser sends the cookie with it.
const connectEvents = async (onState) => (await importUntilLoaded(eventModule)).connect({onState});

// Start

const here = new URL(location), fragment = here.hash;
here.searchParams.delete("done");
here.searchParams.delete("answered");
here.searchParams.delete("alert");
here.hash = "";
history.replaceState(null, "", here);

// A fragment never reaches a server or its log.
const [, linkKind, linkSecret] = fragment.match(/^#(token|code)=(.*)/) ?? [];
if (linkKind && $("#sign-in")) {
  // The person must click. Otherwise any site could sign the browser in with its own token, and a preview would spend a code.
  Object.assign($("[name=code]"), {type: linkKind === "token" ? "password" : "text", value: decodeURIComponent(linkSecret)});
} else if (linkKind) {
  // After a redirect, this is the start page of the previous user.
  const next = performance.getEntriesByType("navigation")[0]?.redirectCount ? "/" : here.pathname + here.search;
  location.replace(`/sign-in?${new URLSearchParams({next})}${fragment}`);
}
// A link to the page that is already open does not load it again.
addEventListener("hashchange", () => /^#(token|code)=/.test(location.hash) && location.reload());
// "Search further" goes on until it finds something.
if (fragment === "#further" && !$("tbody") && $("[rel=next]")) location.replace($("[rel=next]").href);

if ($("#extension")) {
  eventState = eventModule && $("#feed") ? "connecting" : "live";
  const onState = (state) => {
    eventState = state;
    showConnection();
    if (state !== "live") return;
    // A request from before the outage may never get an answer.
    request?.abort();
    refresh();
  };
  // If this fails, the next refresh reloads the page.
  extensionLoaded = import($("#extension").href.replace(".css?", ".js?"))
    .then(({start}) => extension = start({$, element, refresh, connectEvents: eventModule ? connectEvents : undefined, onState}), console.warn);
}

if (connection) {
  showTimes(main);
  if ($("#times")) offerTimeStyles($("#times"));
  scheduleRefresh();
  setInterval(() => {
    showConnection();
    if (!isSelecting()) showAges(main);
  }, 1000);
  addEventListener("keydown", press);
  document.addEventListener("visibilitychange", refreshIfVisible);
}
