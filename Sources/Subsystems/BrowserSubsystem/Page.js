// Functions that run inside a page, in an isolated world. They see the same document as the page's own scripts, but these scripts
// cannot replace the browser functions that are used here. The functions return JSON values.
({
    // --- Elements

    // A field hides the member of its form that has the same name, as <input name=matches> does. Named elements can do that to a
    // document too. So read members from the prototype, unless the node is known to be of another kind.
    get(node, name) { return Reflect.get(Object.getPrototypeOf(node), name, node); },

    call(node, name, ...values) { return this.get(node, name).apply(node, values); },

    // The parent of an element, or the host if it is at the top of a shadow root.
    parent(element) {
        const parent = this.get(element, 'parentNode');
        return parent instanceof ShadowRoot ? parent.host : this.get(element, 'parentElement');
    },

    // The first visible match in the document itself, or else in its open shadow roots. If none is visible, the first match.
    // Many pages have an element twice, such as a menu for phones and one for wide screens, and hide one of them.
    find(selector) {
        if (selector === this.signIn?.selector) return this.signIn.button;
        // With a password in the document, a selector could test a guess of its first characters.
        if (!this.removePasswords()) return null;
        const found = [...this.call(document, 'querySelectorAll', selector)];
        const visible = found.find(one => this.isVisible(one));
        if (visible) return visible;
        const elements = this.elements(document);
        if (!elements.some(one => this.get(one, 'shadowRoot'))) return found[0] ?? null;
        const alternatives = this.parse(selector);
        const all = elements.filter(one => alternatives.some(steps => this.matches(one, steps)));
        return all.find(one => this.isVisible(one)) ?? found[0] ?? all[0] ?? null;
    },

    // Splits a valid selector at its combinators: 'a > b, c' gives [['a', '>', 'b'], ['c']]. A space is ''.
    parse(selector) {
        const tokens = /\\[\da-f]{1,6}\s?|\\.|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|\s*[>+~,]\s*|\s+|./gis;
        const alternatives = [['']];
        let depth = 0;
        for (const token of selector.trim().match(tokens)) {
            const steps = alternatives.at(-1);
            if ('(['.includes(token)) depth += 1;
            if (')]'.includes(token)) depth -= 1;
            if (depth > 0 || !/^[\s>+~,]/.test(token)) steps[steps.length - 1] += token;
            else if (token.trim() === ',') alternatives.push(['']);
            else steps.push(token.trim(), '');
        }
        return alternatives;
    },

    // Like Element.matches, but the content of a shadow root counts as the children of its host.
    matches(element, steps) {
        if (!this.call(element, 'matches', steps.at(-1))) return false;
        if (steps.length === 1) return true;
        const combinator = steps.at(-2);
        const next = one => ['+', '~'].includes(combinator) ? this.get(one, 'previousElementSibling') : this.parent(one);
        for (let one = next(element); one; one = next(one)) {
            if (this.matches(one, steps.slice(0, -2))) return true;
            if (['>', '+'].includes(combinator)) break;
        }
        return false;
    },

    // The children as they are rendered: a host shows its shadow root, and a slot the nodes that are assigned to it.
    children(node) {
        const assigned = node instanceof HTMLSlotElement ? node.assignedNodes() : [];
        return assigned.length > 0 ? assigned : [...this.get(this.get(node, 'shadowRoot') ?? node, 'childNodes')];
    },

    // An element and those around it, as they are rendered.
    ancestors(element) {
        const list = [];
        for (let one = element; one instanceof Element; one = this.get(one, 'assignedSlot') ?? this.parent(one)) {
            list.push(one);
        }
        return list;
    },

    // All elements under a node, in rendered order. Children that are not rendered, because they have no slot, follow the others.
    elements(node, list = []) {
        const unslotted = [...this.get(node, 'childNodes')].filter(one => !this.get(one, 'assignedSlot'));
        for (const child of new Set([...this.children(node), ...unslotted])) {
            if (!(child instanceof Element)) continue;
            list.push(child);
            this.elements(child, list);
        }
        return list;
    },

    shadowRoots() { return this.elements(document).map(one => this.get(one, 'shadowRoot')).filter(Boolean); },

    // Waits until an element has the given state. Returns {} or {why}.
    async state(selector, state, milliseconds) {
        const end = performance.now() + milliseconds;
        for (;;) {
            const element = this.find(selector);
            const isVisible = element !== null && this.isVisible(element);
            if (state === 'attached' ? element : state === 'hidden' ? !isVisible : isVisible) return {};
            if (performance.now() >= end) return { why: state === 'hidden' ? 'visible' : element ? 'hidden' : 'missing' };
            await this.frame();
        }
    },

    // Waits until the page shows a text. Returns {} or {why}.
    async shows(text, milliseconds) {
        const end = performance.now() + milliseconds;
        while (!this.removePasswords() || !this.spaced(this.pageText()).includes(this.spaced(text))) {
            if (performance.now() >= end) return { why: 'text' };
            await this.frame();
        }
        return {};
    },

    // A person cannot tell the kinds of spaces apart, and does not see soft hyphens.
    spaced(text) { return text.replace(/[\u00ad\u200b\ufeff]/g, '').replace(/\s+/g, ' '); },

    // Waits for the next animation frame, or 500 ms if the page is not being drawn.
    frame() {
        return new Promise(resolve => {
            const timer = setTimeout(resolve, 500);
            requestAnimationFrame(() => { clearTimeout(timer); resolve(); });
        });
    },

    isVisible(element) {
        const box = this.call(element, 'getBoundingClientRect');
        return box.width > 0 && box.height > 0 && this.call(element, 'checkVisibility', { visibilityProperty: true });
    },

    describe(element) {
        if (!element) return 'nothing';
        const id = this.get(element, 'id'), classes = this.get(element, 'classList');
        const name = id ? '#' + id : [...classes].slice(0, 2).map(name => '.' + name).join('');
        // A long name is left out. If it were cut, a secret in it could not be found.
        return this.get(element, 'localName').slice(0, 40) + (name.length <= 80 ? name : '');
    },

    focus(selector) {
        const element = this.find(selector);
        this.call(element, 'focus');
        return element === this.get(this.call(element, 'getRootNode'), 'activeElement');
    },

    // Selects the whole content of the focused field, so that typing replaces it.
    selectAll() {
        const element = this.focused();
        if (typeof this.get(element, 'select') === 'function') element.select();
        else getSelection().selectAllChildren(element);
        return Boolean(this.get(element, 'value') ?? this.get(element, 'textContent'));
    },

    // Gives the focus to an iframe, unless it has it. Returns whether it had it.
    focusFrame(selector) {
        const element = this.find(selector), hadFocus = element === this.focused();
        if (!hadFocus) element?.contentWindow?.focus();
        return hadFocus;
    },

    // --- Passwords: see Passwords.swift

    // While a password is in the page: its field, and the selector and the element of the click that sends it.
    signIn: null,

    isPasswordField(element) { return element instanceof HTMLInputElement && element.type === 'password'; },

    // Returns {isPassword, actions}: the URLs to which the field's form can be sent.
    preparePassword(selector, buttonSelector) {
        this.signIn = null;
        const field = this.find(selector);
        if (!this.isPasswordField(field)) return { isPassword: false, actions: [] };
        this.signIn = { field, selector: buttonSelector, button: buttonSelector === null ? null : this.find(buttonSelector) };
        const form = field.form;
        if (!form) return { isPassword: true, actions: [] };
        const buttons = this.elements(document).filter(one => this.get(one, 'form') === form && one.hasAttribute('formaction'));
        return { isPassword: true, actions: [this.get(form, 'action'), ...buttons.map(one => one.formAction)] };
    },

    fillPassword(origin, password) {
        const field = this.signIn?.field;
        field?.focus();
        if (self.origin !== origin || !this.isPasswordField(field) || !field.isConnected) return false;
        this.setValue(field, password);
        return true;
    },

    // Sends the events of typing too, because pages copy the value into their own state, or enable a button.
    setValue(field, value) {
        const options = { bubbles: true, composed: true };
        field.dispatchEvent(new KeyboardEvent('keydown', options));
        field.value = value;
        field.dispatchEvent(new InputEvent('input', options));
        field.dispatchEvent(new KeyboardEvent('keyup', options));
        field.dispatchEvent(new Event('change', options));
    },

    async waitForPassword(milliseconds) {
        const end = performance.now() + milliseconds, field = this.signIn?.field;
        while (field?.isConnected && field.value !== '' && performance.now() < end) await this.frame();
        return true;
    },

    // The passwords that the script has typed, if this document is of their origin.
    passwords: [],

    // A sandbox hides the origin of a document, and a frame that a script has filled has no URL. So both count.
    origins() { return [self.origin, location.origin]; },

    guardPassword(password) {
        this.passwords.push(password);
        return true;
    },

    // Empties each field that has a password. Returns whether the document is then free of them.
    removePasswords() {
        if (this.passwords.length === 0) return true;
        for (const field of this.elements(document)) {
            if (!(field instanceof HTMLInputElement || field instanceof HTMLTextAreaElement)) continue;
            if (this.passwords.some(one => field.defaultValue.includes(one))) field.defaultValue = '';
            if (this.passwords.some(one => field.value.includes(one))) this.setValue(field, '');
        }
        const root = this.get(document, 'documentElement');
        const texts = [root, ...this.shadowRoots()].map(one => one ? this.get(one, 'textContent') : '');
        for (const element of this.elements(document)) {
            for (const attribute of this.get(element, 'attributes')) texts.push(attribute.value);
        }
        const spellings = this.passwords.flatMap(one =>
            [one, encodeURIComponent(one), new URLSearchParams({ '': one }).toString().slice(1)]);
        return !texts.some(text => spellings.some(one => text.includes(one)));
    },

    // The same, but a page gets a moment to update whatever shows the value of a field.
    async becomesFreeOfPasswords() {
        if (this.removePasswords()) return true;
        await this.frame();
        return this.removePasswords();
    },

    // --- Content of the page

    kept: {},

    // want: what to return: {text, html, links}. inline: the longest text to return directly, in UTF-16 units. Longer
    // texts are kept here, to be fetched with slice(). urlUnits, textUnits: where to cut the URL and the text of a link.
    collect(want, inline, urlUnits, textUnits) {
        const navigation = performance.getEntriesByType('navigation')[0];
        const title = this.get(document, 'title').toWellFormed();
        const page = { url: location.href, title, status: navigation?.responseStatus ?? 0 };
        if (want.text) page.text = this.keep('text', this.pageText(), inline);
        if (want.html) page.html = this.keep('html', this.markup(), inline);
        if (want.links) page.links = this.links(urlUnits, textUnits);
        return page;
    },

    // An SVG or XML document has no body.
    pageText() { return this.text(this.get(document, 'body') ?? (document instanceof XMLDocument ? document.documentElement : null)); },

    isEmpty() {
        const body = this.get(document, 'body');
        return location.href.startsWith('about:') && !(body && this.call(body, 'hasChildNodes'));
    },

    // If the browser shows a file that is no web page, such as an image, this downloads it.
    downloadShownFile() {
        if (['text/html', 'application/xhtml+xml'].includes(this.get(document, 'contentType'))) return false;
        const link = document.createElementNS('http://www.w3.org/1999/xhtml', 'a');
        Object.assign(link, { href: location.href, download: '' }).click();
        return true;
    },

    // The origins that the browser makes of URLs.
    originsOf(urls) { return urls.map(url => URL.canParse(url) ? new URL(url).origin : ''); },

    // The text that an element shows. innerText leaves out shadow roots, so for them its rules are repeated here:
    // https://html.spec.whatwg.org/multipage/dom.html#rendered-text-collection-steps
    text(element) {
        if (!element) return '';
        const hasShadow = [element, ...this.elements(element)].some(one => this.get(one, 'shadowRoot') || one instanceof HTMLSlotElement);
        if (!hasShadow) return this.get(element, 'innerText') ?? this.get(element, 'textContent');
        const pieces = [];
        this.collectText(element, null, pieces);
        let text = '', breaks = 0, hasSpace = false, isLineStart = true;
        for (const piece of pieces) {
            if (piece === null) { hasSpace = !isLineStart; continue; }
            if (typeof piece === 'number') { breaks = Math.max(breaks, piece); hasSpace = false; isLineStart = true; continue; }
            const more = (hasSpace && piece !== '\n' ? ' ' : '') + piece;
            if (more) { text += (text ? '\n'.repeat(breaks) : '') + more; breaks = 0; }
            hasSpace = false;
            isLineStart = piece.endsWith('\n');
        }
        return text;
    },

    // Adds pieces for a node. A number ends the line, and asks for that many line breaks. null is a space that counts only between
    // two strings of a line. '' is something without text that takes room in a line, such as an image.
    collectText(node, parentStyle, pieces) {
        if (node instanceof Text) return this.collectWords(node, parentStyle, pieces);
        if (!(node instanceof Element)) return;
        const style = getComputedStyle(node), display = style.display, isShown = style.visibility === 'visible';
        if (display !== 'contents' && !this.call(node, 'checkVisibility')) return;
        const isInline = /^(inline|contents|ruby|math)/.test(display);
        const isBox = display.startsWith('inline-') || this.call(node, 'matches', 'img, svg, video, audio, canvas, iframe, embed, object');
        const breaks = !isShown ? 0 : this.get(node, 'localName') === 'p' ? 2 : isInline || /^table-(?!caption)/.test(display) ? 0 : 1;
        if (isInline && isBox) pieces.push('');
        if (!isInline || isBox || breaks) pieces.push(breaks);
        if (node instanceof HTMLBRElement && isShown) pieces.push('\n');
        if (node instanceof HTMLSelectElement && isShown) for (const option of node.options) pieces.push(1, option.text, 1);
        else if (style.contentVisibility !== 'hidden') {
            const isClosed = node instanceof HTMLDetailsElement && !node.open;
            for (const child of this.children(node)) if (!isClosed || child instanceof Element) this.collectText(child, style, pieces);
        }
        if (!isInline || isBox || breaks) pieces.push(breaks);
        if (isInline && isBox) pieces.push('');
        if (isShown && display === 'table-cell' && this.isFollowed(node, display)) pieces.push('\t', 0);
        if (isShown && display === 'table-row' && this.isFollowed(node, display)) pieces.push('\n');
    },

    // Whether another cell follows a cell in its row, or another row follows a row in its table.
    isFollowed(element, display) {
        const holder = display === 'table-cell' ? /^table-row$/ : /^(inline-)?table$/;
        const around = this.ancestors(element).slice(1);
        const last = node => {
            for (const child of this.children(node).reverse()) {
                const own = child instanceof Element ? getComputedStyle(child).display : 'none';
                const found = own === display ? child : /^contents$|-group$/.test(own) ? last(child) : null;
                if (found) return found;
            }
        };
        return last(around.find(one => holder.test(getComputedStyle(one).display)) ?? around[0] ?? element) !== element;
    },

    collectWords(node, style, pieces) {
        if (style.visibility !== 'visible') return;
        // Some elements do not render their text, such as <textarea> and <video>.
        const range = new Range();
        range.selectNodeContents(node);
        if (/\S/.test(node.data) && range.getClientRects().length === 0) return;
        let text = node.data;
        if (style.textTransform === 'uppercase') text = text.toUpperCase();
        if (style.textTransform === 'lowercase') text = text.toLowerCase();
        if (style.textTransform === 'capitalize') text = text.replace(/(?<![\p{L}\p{N}'’])\p{L}/gu, one => one.toUpperCase());
        if (['preserve', 'break-spaces'].includes(style.whiteSpaceCollapse)) {
            if (range.getClientRects().length > 0) pieces.push(text);
            return;
        }
        if (style.whiteSpaceCollapse === 'collapse') text = text.replaceAll('\n', ' ');
        for (const piece of text.split(/([ \t\r]+|\n)/)) if (piece) pieces.push(/^[ \t\r]/.test(piece) ? null : piece);
    },

    // The text that a screenshot can show, including the values of fields, and frames of the same origin.
    capturedText() {
        const texts = [this.text(this.get(document, 'documentElement'))];
        // text() does not work in a frame, because its nodes are instances of that frame's classes.
        const search = root => {
            if (this.get(root, 'ownerDocument') !== document && root !== document) {
                const top = this.get(root, 'documentElement');
                texts.push((top && this.get(top, 'innerText')) ?? this.get(root, 'textContent'));
            }
            for (const one of this.call(root, 'querySelectorAll', '*')) {
                const isField = this.call(one, 'matches', 'input:not([type=password]), textarea');
                if (isField && this.call(one, 'checkVisibility')) texts.push(one.value, one.placeholder);
                const inner = this.get(one, 'shadowRoot') ?? this.get(one, 'contentDocument');
                if (inner) search(inner);
            }
        };
        search(document);
        return texts.join('\n').toWellFormed();
    },

    // Open shadow roots appear as <template shadowrootmode="open">.
    markup() {
        const doctype = this.get(document, 'doctype');
        const type = doctype ? new XMLSerializer().serializeToString(doctype) + '\n' : '';
        const root = this.get(document, 'documentElement'), shadowRoots = this.shadowRoots();
        if (shadowRoots.length === 0) return type + (root ? this.get(root, 'outerHTML') : '');
        const tags = this.call(root, 'cloneNode', false).outerHTML;
        return type + tags.replace(/<\/[^<]*$/, end => this.call(root, 'getHTML', { shadowRoots }) + end);
    },

    keep(name, text, inline) {
        const wellFormed = text.toWellFormed();
        if (wellFormed.length <= inline) return { text: wellFormed };
        this.kept[name] = wellFormed;
        return { units: wellFormed.length };
    },

    // Returns a piece of a kept text, without cutting a character.
    slice(name, at, count) {
        const text = this.kept[name];
        let end = Math.min(at + count, text.length);
        if (end < text.length && (text.charCodeAt(end) & 0xfc00) === 0xdc00) end += 1;
        return { text: text.slice(at, end), end };
    },

    // The first thousand links, and the total number.
    links(urlUnits, textUnits) {
        const links = this.elements(document).filter(one =>
            one instanceof HTMLElement && this.call(one, 'matches', 'a[href], area[href]'));
        const list = links.slice(0, 1000).map(link => ({
            url: link.href.slice(0, urlUnits).toWellFormed(),
            text: this.text(link).trim().slice(0, textUnits).toWellFormed(),
        }));
        return { list, total: links.length };
    },

    paperSheet: null,

    // The orientation in the page's style sheet overrides the paper size that we pass to the browser, so this resets it.
    overridePaper(isOn) {
        const others = [...this.get(document, 'adoptedStyleSheets')].filter(one => one !== this.paperSheet);
        this.paperSheet = new CSSStyleSheet();
        this.paperSheet.replaceSync('@page { size: auto !important }');
        document.adoptedStyleSheets = isOn ? [...others, this.paperSheet] : others;
        return true;
    },

    // The size of the whole page, in CSS pixels.
    extent() {
        const root = this.get(document, 'documentElement'), body = this.get(document, 'body');
        return {
            width: Math.max(innerWidth, root ? this.get(root, 'scrollWidth') : 0),
            height: Math.max(innerHeight, root ? this.get(root, 'scrollHeight') : 0, body ? this.get(body, 'scrollHeight') : 0),
        };
    },
})
