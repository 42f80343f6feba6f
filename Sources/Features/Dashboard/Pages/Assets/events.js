// Shows the latest job events on the overview.

const EVENTS_MAX = 6;

export async function start(list, {$, element, connectEvents, isSelecting, showAges}) {
  function eventItem(kind, tone, {type, key, error}) {
    const id = `${String(type).split(".")[0]}/${key}`, item = element("li");
    item.append(
      element("span", {className: `badge ${tone}`, textContent: kind}),
      element("a", {href: kind === "rejected" ? "/messages" : `/job?${new URLSearchParams({id})}`, textContent: key}),
      element("small", {textContent: error?.code ?? type}),
      element("time", {dateTime: new Date().toISOString()}));
    return item;
  }

  const live = await connectEvents((state) => $("#events-state").textContent = state);
  // Thousands can arrive each second. Only the last ones are drawn, and not while somebody is about to click.
  let pending = [];
  const tones = {retrying: "warning", indeterminate: "warning", discarded: "bad", rejected: "bad", cancelled: "note"};
  for (const [kind, tone] of Object.entries(tones)) {
    live.subscribe(`job.${kind}`, ({data}) => pending = [[kind, tone, data.data ?? data], ...pending].slice(0, EVENTS_MAX));
  }
  setInterval(() => {
    if (!pending.length || list.matches(":has(a:hover), :focus-within") || isSelecting()) return;
    list.prepend(...pending.splice(0).map((event) => eventItem(...event)));
    while (list.children.length > EVENTS_MAX) list.lastChild.remove();
    showAges(list);
  }, 250);
}
