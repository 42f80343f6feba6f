// The functions with which a step checks its own result. They are added to those of Page.js, and run in the same isolated world.
({
    // Waits until a condition holds, because many pages update a field a moment after its event. Returns whether it does.
    async becomes(condition, milliseconds) {
        const end = performance.now() + milliseconds;
        // The first frame gives the page time to undo the change.
        do await this.frame(); while (!condition() && performance.now() < end);
        return condition();
    },

    // The element that a label stands for.
    control(element) { return (element instanceof HTMLLabelElement && element.control) || element; },

    // --- What an action has caused

    action: null,

    // Notes what the browser does not report: a form that it refuses to send, and a link that it is about to download.
    watchAction() {
        this.action?.listeners.abort();
        const action = this.action = { listeners: new AbortController(), download: null, sending: null, invalid: null };
        const options = { capture: true, signal: action.listeners.signal };
        const watchForm = event => {
            const submitter = event.composedPath().find(one =>
                one instanceof HTMLButtonElement && event.type === 'click' ? one.type === 'submit' :
                one instanceof HTMLInputElement && (event.type === 'click' ? ['submit', 'image'].includes(one.type) : event.key === 'Enter'));
            const form = submitter?.form;
            if (!form) return;
            action.sending = event;
            const root = this.call(form, 'getRootNode');
            root.addEventListener('invalid', ({ target }) => { if (target.form === form) action.invalid ??= target; }, options);
            root.addEventListener('submit', () => { action.sending = null; }, options);
        };
        for (const kind of ['click', 'keydown']) window.addEventListener(kind, watchForm, options);
        self.navigation?.addEventListener('navigate', event => { if (event.downloadRequest !== null) action.download = event; }, options);
        return true;
    },

    // Returns {startsDownload, invalidField?, invalidReason?}. The browser's own message could contain typed text, so it is not used.
    endAction() {
        const action = this.action;
        const result = { startsDownload: action?.download?.defaultPrevented === false };
        const field = action?.sending?.defaultPrevented === false && action.invalid;
        if (!field) return result;
        const reason = Object.keys(ValidityState.prototype).find(name => field.validity?.[name]);
        const name = !field.id && field.name?.length <= 80 ? `[name=${field.name}]` : '';
        return { ...result, invalidField: this.describe(field) + name, invalidReason: reason };
    },

    // Whether the page has followed a link to a download since the last action began. It can do that long after the action.
    async hasStartedDownload() {
        await this.frame();
        return this.action?.download?.defaultPrevented === false;
    },

    // --- Typing

    typing: null,

    focused() {
        let element = this.get(document, 'activeElement');
        while (element && this.get(element, 'shadowRoot')?.activeElement) element = element.shadowRoot.activeElement;
        return element;
    },

    // How text gets into an element: by 'keys', or as a whole 'value'. Any other result says what it is in place of a field.
    // The keys that a date needs depend on the locale, so such inputs get their value at once.
    kindOfField(element) {
        if (element instanceof HTMLSelectElement) return 'select';
        if (!(element instanceof HTMLInputElement)) {
            return element instanceof HTMLTextAreaElement || (element && this.get(element, 'isContentEditable')) ? 'keys' : 'other';
        }
        if (['date', 'time', 'datetime-local', 'month', 'week', 'color', 'range'].includes(element.type)) return 'value';
        if (['checkbox', 'radio'].includes(element.type)) return 'checkbox';
        if (element.type === 'file') return 'file';
        return ['submit', 'button', 'reset', 'image'].includes(element.type) ? 'other' : 'keys';
    },

    // The value that an input makes of a text, such as 10:00 of 10:00:00. null if it would drop or replace the text.
    acceptedValue(field, text) {
        const probe = this.call(document, 'createElement', 'input');
        for (const name of ['type', 'min', 'max', 'step']) probe[name] = field[name];
        probe.value = text;
        const isKept = field.type === 'color' ? probe.value === text.toLowerCase() :
            field.type === 'range' ? text !== '' && Number(probe.value) === Number(text) : probe.value !== '' || text === '';
        return isKept ? probe.value : null;
    },

    // Why a field cannot take a text, whatever its page does: {why, detail?}, or {}.
    obstacle(field, text) {
        const kind = this.kindOfField(field);
        if (kind === 'value') return this.acceptedValue(field, text) === null ? { why: 'format', detail: field.type } : {};
        if (kind !== 'keys') return { why: kind, detail: this.describe(field) };
        if (field instanceof HTMLInputElement && field.type === 'number') return {};
        const lengthMax = this.get(field, 'maxLength');
        return lengthMax >= 0 && text.length > lengthMax ? { why: 'maxlength', detail: String(lengthMax) } : {};
    },

    // Call it before the click. Returns {takesValue, why?, detail?}.
    prepareTyping(selector, text) {
        const target = this.control(this.find(selector)), kind = this.kindOfField(target);
        const inner = kind === 'other' && target && this.elements(target).find(one => this.kindOfField(one) === 'keys');
        const hadContent = kind === 'keys' || inner ? this.content(inner || target) !== '' : false;
        this.typing = { target, hadContent, focusedBefore: this.focused() };
        // A click on any other element can move the focus to a field.
        return { takesValue: kind === 'value', ...(kind === 'other' ? {} : this.obstacle(target, text)) };
    },

    // Call it after the click. Returns {why, detail} if the focus has stayed in another element, which would get the text.
    startTyping(takesValue) {
        if (!this.typing?.target) return { why: 'changed' };
        const { target, hadContent, focusedBefore } = this.typing;
        if (takesValue) target.focus();
        const field = this.focused();
        const isRelated = this.ancestors(field).includes(target) || this.ancestors(target).includes(field);
        if (field === focusedBefore && !isRelated) return { why: 'focus', detail: this.describe(field) };
        // The click has put the caret into the middle of the old text. A page that has selected text wants it replaced.
        if (hadContent && getSelection().type === 'Caret') getSelection().modify('move', 'forward', 'documentboundary');
        return {};
    },

    isControl(field) { return field instanceof HTMLInputElement || field instanceof HTMLTextAreaElement; },

    content(field) { return this.isControl(field) ? field.value : this.plain(this.get(field, 'innerText') ?? ''); },

    // Editors use invisible characters, and several kinds of spaces.
    plain(text) { return text.replace(/[\u200b\ufeff]/g, '').replace(/\s+/g, ' ').trim(); },

    // Call it before a text without Tab and Enter goes into the focused element. Returns {isSet?, why?, detail?}.
    beginText(text, isVerified) {
        const field = this.focused(), kind = this.kindOfField(field);
        if (isVerified || kind === 'value') {
            if (this.isControl(field) && field.readOnly) return { why: 'readonly' };
            // Whether a mask accepts a text shows only afterwards.
            const obstacle = this.obstacle(field, kind === 'value' ? text : '');
            if (obstacle.why) return obstacle;
        }
        if (!field) return {};
        const before = this.content(field), isControl = this.isControl(field);
        // Inputs for numbers and e-mail addresses do not tell where their caret is.
        const start = isControl ? field.selectionStart ?? (getSelection().type === 'Range' ? 0 : before.length) : 0;
        const end = isControl ? field.selectionEnd ?? before.length : 0;
        const replaced = isControl ? '' : this.plain(String(getSelection()));
        const wanted = kind === 'value' ? this.acceptedValue(field, text) : before.slice(0, start) + text + before.slice(end);
        this.typing = { field, text, before, replaced, wanted };
        if (kind === 'value') this.setValue(field, wanted);
        return { isSet: kind === 'value' };
    },

    // Checks the text of beginText. exact: what the field must have now, or null. Returns {why?, detail?}.
    async endText(exact, milliseconds) {
        if (!this.typing?.field) return {};
        const { text, before, replaced, wanted } = this.typing;
        // A page can replace the field while it gets the text.
        const field = () => this.get(this.typing.field, 'isConnected') ? this.typing.field : this.focused();
        const hasText = () => {
            const now = this.content(field());
            if (!this.isControl(field())) {
                if (exact !== null) return now === this.plain(exact);
                // An editor can show a placeholder as text, so we only look for one more occurrence.
                const count = whole => whole.split(this.plain(text)).length - 1;
                return this.plain(text) === '' || count(now) > count(before) - count(replaced);
            }
            const value = exact ?? wanted, type = field().type;
            if (this.kindOfField(field()) === 'value') return now === this.acceptedValue(field(), value);
            if (type === 'number' && now !== '' && value.trim() !== '') return Number(now) === Number(value);
            return now === (['email', 'url'].includes(type) ? value.trim() : value);
        };
        if (await this.becomes(hasText, milliseconds)) return {};
        const length = this.content(field()).length, lengthMax = this.get(field(), 'maxLength');
        if (length === lengthMax && wanted.length > length) return { why: 'maxlength', detail: String(lengthMax) };
        return { why: 'differs', detail: String(length) };
    },

    // --- Selects and checkboxes

    // A function that says whether the last choice of choose() or prepareCheck() holds.
    isChosen: null,

    keepsChoice(milliseconds) { return this.becomes(this.isChosen ?? (() => true), milliseconds); },

    // Selects options by value or by text. Returns {values}, or {why, missing}.
    choose(selector, wanted) {
        const element = this.find(selector);
        if (!(element instanceof HTMLSelectElement)) return { why: 'no-select' };
        if (!element.multiple && wanted.length !== 1) return { why: 'not-multiple' };
        const all = [...element.options];
        const options = wanted.map(text =>
            all.find(one => one.value === text && !one.matches(':disabled')) ??
            all.find(one => one.label.trim() === text.trim() && !one.matches(':disabled')));
        const missing = options.findIndex(option => !option);
        if (missing >= 0) return { why: 'no-option', missing: wanted[missing] };
        element.focus();
        for (const option of all) option.selected = options.includes(option);
        const selected = () => [...element.selectedOptions].map(option => option.value), values = selected();
        this.isChosen = () => JSON.stringify(selected()) === JSON.stringify(values);
        element.dispatchEvent(new Event('input', { bubbles: true, composed: true }));
        element.dispatchEvent(new Event('change', { bubbles: true }));
        return { values };
    },

    // Returns {isChecked, isRadio}, or {} if the element is no checkbox.
    prepareCheck(selector, wanted) {
        const state = () => {
            const box = this.control(this.find(selector));
            if (this.kindOfField(box) === 'checkbox') return { isChecked: box.checked, isRadio: box.type === 'radio' };
            const checked = box && this.call(box, 'getAttribute', 'aria-checked');
            return checked ? { isChecked: checked === 'true', isRadio: this.get(box, 'role') === 'radio' } : {};
        };
        // A page can remove the box when it is checked, as a list of open tasks does.
        this.isChosen = () => state().isChecked !== !wanted;
        return state();
    },

    // --- Reading

    isFileInput(selector) { return this.kindOfField(this.find(selector)) === 'file'; },

    // The text of an element, or the value of a field. Returns {text}, or {} if it is a password or is gone.
    read(selector) {
        const element = this.find(selector);
        if (!element || this.isPasswordField(element)) return {};
        const isField = this.isControl(element) || element instanceof HTMLSelectElement;
        return { text: (isField ? element.value : this.text(element)).toWellFormed() };
    },

    // --- Storage: see SavedSignIn.swift

    // Returns {items?, tokens, hasDatabases}. items is a JSON text, because a stored string need not be valid Unicode.
    async readStorage() {
        const entries = storage => Array.from({ length: storage.length }, (_, index) => storage.key(index))
            .map(key => [key, storage.getItem(key)]);
        const local = entries(localStorage), session = entries(sessionStorage), tokens = [];
        const search = (name, value, depth) => {
            if (typeof value === 'string' && /^\s*[[{"]/.test(value) && depth < 10) {
                try { return search(name, JSON.parse(value), depth + 1); } catch { /* It is a plain text. */ }
            }
            if (typeof value === 'string') {
                if (/^[!-~]{8,4096}$/.test(value) && tokens.length < 10000) tokens.push({ name: name.toWellFormed(), value, isNested: depth > 1 });
            } else if (value && typeof value === 'object' && depth < 10) {
                for (const [key, inner] of Object.entries(value)) search(Array.isArray(value) ? name : key, inner, depth + 1);
            }
        };
        for (const [key, value] of [...local, ...session]) search(key, value, 0);
        const items = local.length + session.length > 0 ? JSON.stringify({ local, session }) : undefined;
        return { items, tokens, hasDatabases: ((await indexedDB.databases?.()) ?? []).length > 0 };
    },

    writeStorage(items) {
        const { local, session } = JSON.parse(items);
        for (const [key, value] of local) localStorage.setItem(key, value);
        for (const [key, value] of session) sessionStorage.setItem(key, value);
        return true;
    },
})
