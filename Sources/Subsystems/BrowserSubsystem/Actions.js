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
    // Returns {emptiedField?}.
    watchAction() {
        this.action?.listeners.abort();
        const action = this.action = { listeners: new AbortController(), download: null, sending: null, invalid: null, complaints: [] };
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
        this.watchScriptedForms(action, options);
        self.navigation?.addEventListener('navigate', event => { if (event.downloadRequest !== null) action.download = event; }, options);
        return { emptiedField: this.emptiedField() ?? undefined };
    },

    // A script can send a form too. But it can also just ask whether a field is valid, which causes the same event.
    watchScriptedForms(action, options) {
        const listen = (kind, look) => window.addEventListener(kind, look, options);
        listen('input', event => { action.isTyping = this.kindOfField(event.composedPath()[0]) === 'keys'; });
        listen('keydown', event => { action.isTyping = event.key !== 'Enter'; });
        listen('submit', () => { action.complaints = []; });
        listen('invalid', event => {
            if (!action.isTyping) action.complaints.push({ event, field: event.target, hadFocus: event.target === this.focused() });
        });
    },

    // When the browser refuses to send a form, it gives the focus to the first invalid field, if that is visible.
    refusedField(action) {
        if (action.sending?.defaultPrevented === false && action.invalid) return action.invalid;
        return action.complaints.find(({ event, field, hadFocus }) => {
            if (event.defaultPrevented || !field.matches(':invalid')) return false;
            const wasSent = field.matches(':user-invalid');
            return field === this.focused() ? wasSent || !hadFocus : wasSent && !this.isVisible(field);
        })?.field;
    },

    // Returns {startsDownload, emptiedField?, invalidField?, invalidReason?}. The browser's own message could contain typed text, so
    // it is not used.
    endAction() {
        const action = this.action;
        const result = { startsDownload: action?.download?.defaultPrevented === false, emptiedField: this.emptiedField() ?? undefined };
        const field = action && this.refusedField(action);
        if (!field) return result;
        const reason = Object.keys(ValidityState.prototype).find(name => field.validity?.[name]);
        return { ...result, invalidField: this.describeField(field), invalidReason: reason };
    },

    describeField(field) { return this.describe(field) + (!field.id && field.name?.length <= 80 ? `[name=${field.name}]` : ''); },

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
        const fields = kind === 'keys' ? this.elements(document).filter(one => this.isControl(one) && this.isVisible(one)) : [];
        this.typing = { target, hadContent, fields, focusedBefore: this.focused() };
        this.textBeforeTyping = this.pageText();
        // A click on any other element can move the focus to a field.
        return { takesValue: kind === 'value', ...(kind === 'other' ? {} : this.obstacle(target, text)) };
    },

    // Call it after the click. Returns {why, detail} if the focus is in another element, which would get the text.
    startTyping(takesValue) {
        if (!this.typing?.target) return { why: 'changed' };
        const { target, hadContent, fields, focusedBefore } = this.typing;
        if (takesValue) target.focus();
        const field = this.focused();
        const isRelated = this.ancestors(field).includes(target) || this.ancestors(target).includes(field);
        // A field can open a dialog with a field that stands for it. But a field that was visible before is another one.
        if (!isRelated && (field === focusedBefore || fields.includes(field))) return { why: 'focus', detail: this.describe(field) };
        // The click has put the caret into the middle of the old text. A page that has selected text wants it replaced.
        if (hadContent && getSelection().type === 'Caret') getSelection().modify('move', 'forward', 'documentboundary');
        return {};
    },

    isControl(field) { return field instanceof HTMLInputElement || field instanceof HTMLTextAreaElement; },

    content(field) { return this.isControl(field) ? field.value : this.plain(this.get(field, 'innerText') ?? ''); },

    // Editors use invisible characters, and several kinds of spaces.
    plain(text) { return text.replace(/[\u200b\ufeff]/g, '').replace(/\s+/g, ' ').trim(); },

    // Call it before a text without Tab and Enter goes into the focused element. Returns {isSet?, why?, detail?}.
    // isNextLine: only Enter was pressed since the last text.
    beginText(text, isVerified, isNextLine) {
        const field = this.focused(), kind = this.kindOfField(field);
        if (isVerified && isNextLine && this.hasRewrittenLines(field)) return { why: 'differs', detail: String(field.value.length) };
        this.typed = this.typed.filter(one => one.field !== field);
        text = text.replace(/\r\n?/g, '\n');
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

    // The browser takes seconds to insert a thousand lines into a textarea. So it gets all but the last character directly, and
    // that one causes the events. Returns whether the field is a textarea.
    insertStart(text) {
        const field = this.focused();
        if (!(field instanceof HTMLTextAreaElement) || field.readOnly) return false;
        field.setRangeText(text.replace(/\r\n?/g, '\n'), field.selectionStart, field.selectionEnd, 'end');
        return true;
    },

    // An editor can indent the next line, or continue a list. A chat sends the text at Enter, and empties its field.
    hasRewrittenLines(field) {
        if (!(field instanceof HTMLTextAreaElement) || field !== this.typing?.field || field.value.trim() === '') return false;
        return field.value.replaceAll('\n', '') !== this.typing.wanted.replaceAll('\n', '');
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
            const value = exact?.replace(/\r\n?/g, '\n') ?? wanted, type = field().type;
            if (this.kindOfField(field()) === 'value') return now === this.acceptedValue(field(), value);
            if (type === 'number' && now !== '' && value.trim() !== '') return Number(now) === Number(value);
            return now === (['email', 'url'].includes(type) ? value.trim() : value);
        };
        if (await this.becomes(hasText, milliseconds)) return this.watchTyped(field(), text, before);
        const length = this.content(field()).length, lengthMax = this.get(field(), 'maxLength');
        if (length === lengthMax && wanted.length > length) return { why: 'maxlength', detail: String(lengthMax) };
        return { why: 'differs', detail: String(length) };
    },

    // --- Text that a field loses with the focus

    // The fields that have got a text which the page has not been told to use yet.
    typed: [],
    typedListeners: null,
    textBeforeTyping: '',
    emptied: null,

    watchTyped(field, text, before) {
        const content = this.content(field);
        if (content === before || text.trim() === '') return {};
        this.typed.push({ field, text, before, content, pageText: this.textBeforeTyping });
        if (this.typedListeners) return {};
        this.typedListeners = new AbortController();
        const listen = (kind, look) => window.addEventListener(
            kind, event => look(event.composedPath()[0], event), { capture: true, signal: this.typedListeners.signal });
        // A page that empties a field while it has the focus has taken the text.
        const leave = field => {
            this.typed = this.typed.filter(one => one.field !== field || (one.isLeft ||= one.content === this.content(field)));
        };
        // After a button, a choice or Enter, a page can empty any field.
        const use = () => {
            this.emptied = this.emptiedField();
            this.forgetTyped();
        };
        const isText = element => ['keys', 'value'].includes(this.kindOfField(this.control(element)));
        listen('blur', leave);
        listen('change', target => isText(target) ? leave(target) : use());
        listen('click', target => isText(target) || use());
        listen('keydown', (target, event) => (isText(target) && !['Enter', 'Escape'].includes(event.key)) || use());
        return {};
    },

    forgetTyped() {
        this.typedListeners?.abort();
        [this.typed, this.typedListeners] = [[], null];
        return true;
    },

    // Describes a field that has dropped its text after it lost the focus; null if there is none. A page can also reformat the
    // text, or move it elsewhere, as a field for tags does.
    emptiedField() {
        const lost = this.typed.find(({ field, text, before, pageText, isLeft }) => {
            if (!isLeft || !this.get(field, 'isConnected') || !['', before].includes(this.content(field))) return false;
            const count = whole => this.plain(whole).toLowerCase().split(this.plain(text).toLowerCase()).length;
            return this.isVisible(field) && count(this.pageText()) <= count(pageText);
        });
        return this.emptied ?? (lost ? this.describeField(lost.field) : null);
    },

    // Takes the focus from the field that has got the last text. Only then does the browser tell the page that it has changed.
    async leaveField(isVerified) {
        if (!isVerified) this.forgetTyped();
        const field = this.focused();
        if (this.kindOfField(field) === 'keys') field.blur();
        await this.frame();
        return true;
    },

    // --- Selects and checkboxes

    // The element of the last choose() or prepareCheck().
    chosen: null,

    // The selected values of a select, or whether a box is checked; undefined for other elements.
    choiceOf(element) {
        if (element instanceof HTMLSelectElement) return [...element.selectedOptions].map(option => option.value);
        if (this.kindOfField(element) === 'checkbox') return element.checked;
        const checked = element && this.call(element, 'getAttribute', 'aria-checked');
        return checked ? checked === 'true' : undefined;
    },

    // What stays the same if the page draws an element again, or loads again.
    identity(element) {
        return JSON.stringify([this.get(element, 'localName'), ...['id', 'name', 'type', 'role', 'value'].map(name =>
            this.call(element, 'getAttribute', name))]);
    },

    twins(identity) {
        return this.elements(document).filter(one => this.choiceOf(one) !== undefined && this.identity(one) === identity);
    },

    nearbyText(element) {
        const texts = one => this.plain(this.get(one, 'textContent')).slice(0, 200);
        const holder = this.ancestors(element).find(texts);
        return holder ? texts(holder) : '';
    },

    // Returns a text for keepsChoice(), which can run in a later document.
    noteChoice(element, wanted) {
        this.chosen = element;
        const identity = this.identity(element), twins = this.twins(identity), text = this.nearbyText(element);
        const alike = twins.filter(one => this.nearbyText(one) === text), page = location.origin + location.pathname;
        return JSON.stringify({ wanted, page, identity, text, isAlone: twins.length === 1, count: alike.length, index: alike.indexOf(element) });
    },

    // Whether the element has the wanted state. A page can also remove it, as a list of open tasks does, or open another page.
    keepsChoice(note, milliseconds) {
        const { wanted, page, identity, text, isAlone, count, index } = JSON.parse(note);
        const current = () => {
            if (this.chosen && this.get(this.chosen, 'isConnected')) return this.chosen;
            if (page !== location.origin + location.pathname) return null;
            const twins = this.twins(identity), alike = twins.filter(one => this.nearbyText(one) === text);
            return isAlone && twins.length === 1 ? twins[0] : alike.length === count ? alike[index] : null;
        };
        return this.becomes(() => {
            const element = current();
            return !element || JSON.stringify(this.choiceOf(element)) === JSON.stringify(wanted);
        }, milliseconds);
    },

    // Selects options by value or by text. Returns {values, note}, or {why, missing}.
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
        const values = this.choiceOf(element), note = this.noteChoice(element, values);
        element.dispatchEvent(new Event('input', { bubbles: true, composed: true }));
        element.dispatchEvent(new Event('change', { bubbles: true }));
        return { values, note };
    },

    // Returns {isChecked, isRadio, note}, or {} if the element is no checkbox.
    prepareCheck(selector, wanted) {
        const box = this.control(this.find(selector)), isChecked = this.choiceOf(box);
        if (typeof isChecked !== 'boolean') return {};
        return { isChecked, isRadio: this.call(box, 'matches', '[type=radio], [role=radio]'), note: this.noteChoice(box, wanted) };
    },

    // --- Reading

    isFileInput(selector) { return this.kindOfField(this.find(selector)) === 'file'; },

    // Returns {text}, {isChecked}, {values} or {isFrame}; {} if the element is a password field or is gone.
    read(selector) {
        const element = this.find(selector);
        if (!element || this.isPasswordField(element)) return {};
        if (this.call(element, 'matches', 'iframe, frame')) return { isFrame: true };
        if (this.kindOfField(element) === 'checkbox') return { isChecked: element.checked };
        const isSelect = element instanceof HTMLSelectElement;
        if (isSelect && element.multiple) return { values: this.choiceOf(element).map(one => one.toWellFormed()) };
        return { text: (isSelect || this.isControl(element) ? element.value : this.text(element)).toWellFormed() };
    },

    // --- Storage: see SavedSignIn.swift

    entries(storage) {
        return Array.from({ length: storage.length }, (_, index) => storage.key(index)).map(key => [key, storage.getItem(key)]);
    },

    // The stored strings that could be tokens: [{name, value, isNested}].
    storedTokens() {
        const tokens = [];
        let entries;
        // An empty page or one in a sandbox has no storage.
        try { entries = [...this.entries(localStorage), ...this.entries(sessionStorage)]; } catch { return []; }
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
        for (const [key, value] of entries) search(key, value, 0);
        return tokens;
    },

    // Returns {items?, tokens, hasDatabases}. items is a JSON text, because a stored string need not be valid Unicode.
    // known: the items of another tab, or null. Each tab has its own session storage, and the values of that one have priority.
    async readStorage(known) {
        const local = this.entries(localStorage), tokens = this.storedTokens();
        const session = [...new Map([...this.entries(sessionStorage), ...(JSON.parse(known)?.session ?? [])])];
        const items = local.length + session.length > 0 ? JSON.stringify({ local, session }) : undefined;
        return { items, tokens, hasDatabases: ((await indexedDB.databases?.()) ?? []).length > 0 };
    },

    // Returns {url, forms}: see LoginSigns. It reads no value of a field.
    loginSigns() {
        const inputs = this.elements(document).filter(one => one instanceof HTMLInputElement && this.isVisible(one));
        const owners = new Set(inputs.filter(one => one.type === 'password').map(one => one.form));
        const forms = [...owners].slice(0, 20).flatMap(form => {
            const fields = inputs.filter(one => one.form === form), passwords = fields.filter(one => one.type === 'password');
            if (passwords.length > 1 || passwords[0].autocomplete.includes('new-password')) return [];
            const action = form && this.call(form, 'getAttribute', 'action') ? this.get(form, 'action').split(/[?#]/)[0] : '';
            const names = fields.slice(0, 20).map(one => (one.name || one.type).slice(0, 100).toWellFormed());
            return [{ fields: names, action: action.slice(0, 500).toWellFormed() || undefined }];
        });
        return { url: location.href.slice(0, 2000), forms };
    },

    writeStorage(items) {
        const { local, session } = JSON.parse(items);
        for (const [key, value] of local) localStorage.setItem(key, value);
        for (const [key, value] of session) sessionStorage.setItem(key, value);
        return true;
    },
})
