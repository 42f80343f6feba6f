// For the teachers' pages: answers without a page load, and a feed that holds still while the teacher uses it. An event only causes a
// refresh, so one that is repeated or lost cannot double or hide an alert.

const HOLD_MS = 2000;
const ENDED_MS = 1000;
const REACTION_MS = 400;
const OUTCOME_MS = 6000;
const UNDO_MS = 30000;
const ANNOUNCED_MAX = 3;

const timeFormat = new Intl.DateTimeFormat(undefined, {timeStyle: "medium"});
const dateFormat = new Intl.DateTimeFormat(undefined, {dateStyle: "short", timeStyle: "short"});

function showClocks(root) {
  for (const time of root.querySelectorAll("[data-clock]")) {
    const date = new Date(time.dateTime);
    time.textContent = (date.toDateString() === new Date().toDateString() ? timeFormat : dateFormat).format(date);
  }
}

export function start({$, element, refresh, connectEvents, onState}) {
  const feed = $("#feed"), title = document.title, movedAt = new WeakMap();
  const outcome = $("#outcome") ?? element("div", {id: "outcome", role: "status"});
  const announcement = element("div", {id: "announcement", role: "status"});
  outcome.className = "floating";
  document.body.append(outcome, announcement);
  let touchedAt = -Infinity, holdTimer, outcomeTimer, endedTimer;

  // A recovery is not urgent, so it can share a refresh with the next alert.
  function onEvent({topic}) {
    clearTimeout(endedTimer);
    if (topic.endsWith(".ended")) endedTimer = setTimeout(refresh, ENDED_MS);
    else refresh();
  }

  function showOutcome(...nodes) {
    outcome.replaceChildren(...nodes);
    clearTimeout(outcomeTimer);
    outcomeTimer = setTimeout(() => outcome.replaceChildren(), $("button", outcome) ? UNDO_MS : OUTCOME_MS);
  }

  const noteOf = (card) => $("[name=note]", card);
  const isWriting = (card) => noteOf(card).value || noteOf(card) === document.activeElement;
  const isTouched = () => performance.now() - touchedAt < HOLD_MS;
  const isHeld = () => isTouched() || $("input:focus", feed) || !getSelection().isCollapsed && feed.contains(getSelection().anchorNode);

  function closed(card) {
    const copy = card.cloneNode(true);
    copy.dataset.closed = "";
    $(".badge", copy).textContent = "closed";
    return copy;
  }

  function announce(cards) {
    const lines = cards.slice(0, ANNOUNCED_MAX).map((card) => `${$("h3", card).textContent}: ${$(".badge", card).textContent}.`);
    if (cards.length > ANNOUNCED_MAX) lines.push(`And ${cards.length - ANNOUNCED_MAX} more.`);
    if (lines.length) announcement.replaceChildren(element("p", {textContent: lines.join(" ")}));
  }

  // Changes the next page before it is shown. While the teacher uses the feed, cards keep their places and new ones go last.
  function prepare(page) {
    showClocks(page);
    if (!feed) return;
    const next = $("#feed", page), shown = [...feed.children], cards = new Map([...next.children].map((card) => [card.id, card]));
    const waiting = next.querySelectorAll("article.struggling").length;
    document.title = waiting ? `(${waiting}) ${title}` : title;
    announce([...cards.values()].filter((card) => !document.getElementById(card.id)));
    if (isHeld()) {
      next.prepend(...shown.map((card) => cards.get(card.id) ?? closed(card)));
      clearTimeout(holdTimer);
      if (isTouched()) holdTimer = setTimeout(refresh, HOLD_MS);
    } else {
      // An alert can end while the teacher writes about it. The note can still be saved.
      shown.forEach((card, index) => cards.has(card.id) || !isWriting(card) || next.insertBefore(closed(card), next.children[index]));
    }
    [...next.children].slice(0, shown.length).forEach((card, index) => {
      if (card.id !== shown[index].id) movedAt.set(document.getElementById(card.id) ?? card, performance.now());
    });
  }

  function answered(form, page) {
    form.reset();
    form.elements.note?.blur();
    showOutcome(...$("#outcome", page).children);
    refresh();
  }

  showClocks(document);
  showOutcome(...outcome.children);
  if (feed) {
    for (const name of ["pointerdown", "pointermove"]) feed.addEventListener(name, () => touchedAt = performance.now());
    // A screen cannot see a finger that is on its way. Such a tap was meant for the card that was here before.
    feed.addEventListener("click", (event) => {
      const isEarly = touchedAt - movedAt.get(event.target.closest("article")) < REACTION_MS;
      if (!event.detail || !isEarly || !event.target.matches("button")) return;
      event.preventDefault();
      showOutcome(element("div", {className: "notice warning", textContent: "The list has just changed. Check the name and tap again."}));
    });
    connectEvents?.(onState).then((live) => live.subscribe(`class.${feed.dataset.class}.#`, onEvent, {onGap: refresh}));
  }
  return {prepare, answered};
}
