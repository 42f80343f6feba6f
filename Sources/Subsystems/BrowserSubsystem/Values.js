// Gives a form in JSON to the values that the browser would return as {} or not at all. It runs among the page's own scripts.
function convert(value, around = []) {
    if (typeof value === 'bigint') return String(value);
    if (typeof value === 'symbol') return null;
    if (value === null || typeof value !== 'object') return value;
    if (around.includes(value)) throw new TypeError('the value contains itself, so it has no form in JSON');
    const inner = one => convert(one, [...around, value]);
    const kind = Object.prototype.toString.call(value).slice(8, -1);
    if (kind === 'Array' || kind === 'Set') return [...value].map(inner);
    if (kind === 'Error' || kind === 'RegExp') return String(value);
    if (kind !== 'Map' && kind !== 'Object') return kind !== 'Window' && typeof value.toJSON === 'function' ? value.toJSON() : {};
    return Object.fromEntries((kind === 'Map' ? [...value] : Object.entries(value)).map(([key, one]) => [key, inner(one)]));
}
