// The functions that find where to click an element, and check that the click has reached it. They are added to those of Page.js.
({
    // --- Waiting until an element can be used

    // Scrolls an element into view, and waits until a person could use it.
    // need: enabled (it is not disabled), hit (a click reaches it).
    // Returns {x, y}: a point in the viewport of this frame. After a timeout it returns {why, by?}.
    async ready(selector, need, milliseconds) {
        const end = performance.now() + milliseconds;
        let problem = { why: 'missing' }, scrolls = 0;
        for (let before = null; performance.now() < end; await this.frame()) {
            const element = this.find(selector);
            if (!element) { problem = { why: 'missing' }; before = null; continue; }
            if (!this.isVisible(element)) { problem = { why: 'hidden' }; before = null; continue; }
            if (need.enabled && this.isDisabled(element)) { problem = { why: 'disabled' }; continue; }
            const [earlier, now] = [before, before = this.position(element)];
            if (!this.isStill(earlier, now)) { problem = { why: 'moving' }; continue; }
            const middle = this.middle(element);
            if (!need.hit) {
                if (need.enabled && this.isInert(element)) { problem = { why: 'covered', by: 'a dialog' }; continue; }
                this.reveal(element);
                if (this.visibleRects(element).length > 0) return middle;
                problem = { why: 'outside' };
                continue;
            }
            // The middle is the best point, so scroll once before another one is taken.
            const point = (scrolls > 0 || this.receives(element, this.hit(middle))) && this.aim(element);
            if (point) return point;
            problem = this.obstruction(middle);
            this.scrollTo(element, scrolls++);
            before = this.position(element);
        }
        return problem;
    },

    // Converts a point of an iframe's content to one of this frame, if a click there reaches the iframe. Returns {x, y} or {why, by?}.
    async throughFrame(selector, x, y) {
        const element = this.find(selector);
        if (!element) return { why: 'missing' };
        const before = this.position(element);
        await this.frame();
        await this.frame();
        if (!this.isStill(before, this.position(element))) return { why: 'moving' };
        const box = element.getBoundingClientRect(), style = getComputedStyle(element);
        const point = {
            x: box.x + (element.clientLeft + parseFloat(style.paddingLeft) + x) * box.width / element.offsetWidth,
            y: box.y + (element.clientTop + parseFloat(style.paddingTop) + y) * box.height / element.offsetHeight,
        };
        return this.hit(point) === element ? point : this.obstruction(point);
    },

    obstruction(point) {
        const hit = this.hit(point);
        return hit ? { why: 'covered', by: this.describe(hit) } : { why: 'outside' };
    },

    isDisabled(element) {
        // A disabled fieldset disables its fields, but not its links.
        return this.call(this.control(element), 'matches', ':disabled') ||
            this.ancestors(element).some(one => this.call(one, 'matches', 'button:disabled, [aria-disabled=true]'));
    },

    isInert(element) {
        const isIn = selector => this.ancestors(element).some(one => this.call(one, 'matches', selector));
        return !isIn('dialog:modal') && (isIn('[inert]') || this.call(document, 'querySelector', 'dialog:modal') !== null);
    },

    // The box of an element, and the current times of the running animations of it and its ancestors.
    position(element) {
        const running = this.ancestors(element).flatMap(one => this.call(one, 'getAnimations')).filter(one =>
            one.playState === 'running' && one.playbackRate !== 0 && one.timeline instanceof DocumentTimeline);
        const times = new Map(running.map(one => [one, one.currentTime]));
        return { element, box: this.call(element, 'getBoundingClientRect'), times };
    },

    isStill(before, now) {
        if (before?.element !== now.element) return false;
        // If the time of an animation has not changed, it can be about to start, or a busy machine has not drawn the page.
        if (![...now.times].every(([one, time]) => before.times.has(one) && before.times.get(one) !== time)) return false;
        // A button can pulse for ever, and a person clicks it anyway.
        const isEndless = one => one.effect?.getTiming().iterations === Infinity;
        if (now.times.size > 0 && [...now.times.keys()].every(isEndless)) return true;
        return ['x', 'y', 'width', 'height'].every(side => before.box[side] === now.box[side]);
    },

    // A bar can cover any part of the viewport, so each attempt scrolls the element to another part. Frames around it scroll too.
    scrollTo(element, attempt) {
        const side = ['center', 'end', 'start'][attempt % 3];
        this.call(element, 'scrollIntoView', { block: side, inline: side, behavior: 'instant' });
    },

    scrollAgain(selector, attempt) {
        const element = this.find(selector);
        if (element) this.scrollTo(element, attempt);
        return true;
    },

    // Scrolls an element to the middle, if the viewport or a box around it hides a part of it.
    reveal(element) {
        const before = this.call(element, 'getBoundingClientRect');
        this.call(element, 'scrollIntoView', { block: 'nearest', inline: 'nearest', behavior: 'instant' });
        const now = this.call(element, 'getBoundingClientRect');
        if (now.x !== before.x || now.y !== before.y) this.scrollTo(element, 0);
    },

    // Scrolls an iframe into view. Returns its box in the page, and whether the viewport shows all of it.
    revealFrame(selector) {
        const element = this.find(selector);
        if (!element) return { x: 0, y: 0, width: 0, height: 0, isInView: false };
        this.reveal(element);
        const { x, y, width, height, right, bottom } = this.call(element, 'getBoundingClientRect');
        const isInView = x >= 0 && y >= 0 && right <= innerWidth && bottom <= innerHeight;
        return { x: x + scrollX, y: y + scrollY, width, height, isInView };
    },

    // --- Where to click

    // If a text is broken into several lines, use the first one: the middle of the whole box can be outside the text.
    middle(element) {
        const rects = this.call(element, 'getClientRects');
        const one = rects.length > 1 ? rects[0] : this.call(element, 'getBoundingClientRect');
        return { x: one.x + one.width / 2, y: one.y + one.height / 2 };
    },

    // The parts of an element's boxes that are in the viewport.
    visibleRects(element) {
        return [...this.call(element, 'getClientRects')].map(one => {
            const x = Math.max(one.x, 0), y = Math.max(one.y, 0);
            return { x, y, width: Math.min(one.right, innerWidth) - x, height: Math.min(one.bottom, innerHeight) - y };
        }).filter(one => one.width > 0 && one.height > 0);
    },

    // A point where a click reaches the element, and no link or button inside it. null if there is none.
    aim(element) {
        const points = [this.middle(element)], parts = [0.5, 0.3, 0.7, 0.1, 0.9, 0.02, 0.98];
        for (const rect of this.visibleRects(element).slice(0, 5)) {
            for (const y of parts) for (const x of parts) points.push({ x: rect.x + rect.width * x, y: rect.y + rect.height * y });
        }
        let onControl = null, content = null;
        for (const point of points) {
            const hit = this.hit(point);
            if (!this.receives(element, hit)) continue;
            const path = this.ancestors(hit);
            if (!path.slice(0, Math.max(0, path.indexOf(element))).some(one => this.isInnerControl(one, element))) return point;
            content ??= this.contentOf(element);
            // An element with nothing but one link or button stands for it, as the item of a menu does.
            if (content.controls.size <= 1 && !content.hasText) return point;
            onControl ??= point;
        }
        return content?.controls.size === 1 ? onControl : null;
    },

    // Whether `one` has an action of its own, which a click on the element around it must not start.
    isInnerControl(one, element) {
        const control = this.control(one);
        if (control === this.control(element) || this.kindOfField(control) === 'keys') return false;
        return this.call(control, 'matches', 'a[href], button, input, select, summary, [onclick], ' +
            '[role=button], [role=link], [role=checkbox], [role=switch], [role=menuitem]');
    },

    // The visible controls inside an element, and whether it has text beside them.
    contentOf(element) {
        const content = { controls: new Set(), hasText: false };
        const search = node => {
            for (const child of this.children(node)) {
                if (child instanceof Text) content.hasText ||= /\S/.test(child.data);
                if (!(child instanceof Element) || getComputedStyle(child).display === 'none') continue;
                if (this.isInnerControl(child, element)) content.controls.add(this.control(child));
                else search(child);
            }
        };
        search(element);
        return content;
    },

    hit(point) {
        let element = this.call(document, 'elementFromPoint', point.x, point.y);
        while (element && this.get(element, 'shadowRoot')) {
            // Text in a slot belongs to the host. The next element in the list is the one that shows the text.
            const inner = element.shadowRoot.elementsFromPoint(point.x, point.y).find(one => one !== element);
            if (!this.ancestors(inner).includes(element)) break;
            element = inner;
        }
        return element;
    },

    // Whether a click on `hit` reaches the element: it is the element, inside it, or inside its label.
    receives(element, hit) {
        return this.ancestors(hit).some(one => one === element || (one instanceof HTMLLabelElement && one.control === element));
    },

    // --- Guarding a click

    guarding: null,

    // Makes sure that the next click reaches this element or nothing. The page can change just before the press, and also between
    // the press and the release, because the press takes the focus from a field.
    // isPressed: the page has got the press of an earlier attempt. Some elements act on the press, so it does not get another one.
    guard(selector, isPressed) {
        const isPrevented = isPressed && this.guarding?.isPrevented;
        this.guarding?.listeners.abort();
        const guard = this.guarding = { selector, listeners: new AbortController(), presses: [], isPrevented, verdict: null };
        const listen = (kinds, look) => {
            const options = { capture: true, signal: guard.listeners.signal };
            for (const kind of kinds) window.addEventListener(kind, event => event.isTrusted && look(event), options);
        };
        const stop = event => { event.preventDefault(); event.stopImmediatePropagation(); };
        listen(['pointerdown', 'mousedown'], event => {
            if (guard.presses.push(event) === 1) this.notePress(guard, event);
            if (guard.verdict === 'missed' || isPrevented) stop(event);
            else if (isPressed) event.stopImmediatePropagation();
        });
        listen(['change', 'blur'], () => {
            const isOverPress = guard.element && guard.presses.every(one => one.eventPhase === Event.NONE);
            if (!isOverPress || !['keys', 'value'].includes(this.kindOfField(guard.field))) return;
            guard.atBlur ??= { hasReacted: this.hasReacted(guard), hasNewValue: this.hasNewValue(guard), isIntact: this.isIntact(guard) };
        });
        listen(['pointerup', 'mouseup', 'click', 'dblclick'], event => {
            guard.verdict ??= guard.element ? this.judgeRelease(guard) : 'unseen';
            if (!['arrived', 'unseen'].includes(guard.verdict)) stop(event);
        });
        return true;
    },

    notePress(guard, event) {
        const element = this.find(guard.selector), target = event.composedPath()[0];
        if (!this.receives(element, target) || this.isDisabled(element)) { guard.verdict = 'missed'; return; }
        const field = this.focused(), point = { x: event.clientX, y: event.clientY };
        const changes = new MutationObserver(() => { guard.hasChanges = true; });
        for (const root of [document, this.call(element, 'getRootNode')]) {
            changes.observe(root, { subtree: true, childList: true, attributes: true, characterData: true });
        }
        const value = this.isControl(field) ? field.value : null;
        Object.assign(guard, { element, target, point, changes, field, value, text: this.get(element, 'textContent') });
    },

    // Whether the page has done something since the press.
    hasReacted(guard) {
        guard.hasChanges ||= guard.changes.takeRecords().length > 0;
        return guard.hasChanges || guard.presses.some(one => one.defaultPrevented) || this.hasNewValue(guard);
    },

    // Whether the field that had the focus has got another value since the press.
    hasNewValue({ field, value }) { return value !== null && field.value !== value; },

    // Whether the browser would make a click on the element, if the button were released now.
    isIntact({ element, target, point }) {
        return this.get(target, 'isConnected') && !this.isDisabled(element) && this.receives(element, this.hit(point));
    },

    // 'arrived'; 'interrupted' if another attempt can complete the click; 'lost' if none can; 'emptied', see emptiedField().
    judgeRelease(guard) {
        guard.isPrevented ||= guard.presses.some(one => one.type === 'mousedown' && one.defaultPrevented);
        guard.emptied = this.emptiedField();
        if (guard.emptied) return 'emptied';
        if (this.isIntact(guard)) return 'arrived';
        const isConnected = this.get(guard.element, 'isConnected');
        const element = isConnected ? guard.element : this.find(guard.selector);
        // A menu that opens at the press covers its button, and a suggestion that is taken at the press disappears.
        const hasReacted = guard.atBlur?.hasReacted ?? this.hasReacted(guard);
        const isThere = element && this.isVisible(element) && (isConnected || this.get(element, 'textContent') === guard.text);
        // A button that the press has only highlighted still needs its click.
        const needsClick = guard.atBlur?.isIntact && !guard.atBlur.hasNewValue &&
            this.ancestors(guard.target).concat(guard.element).some(one => this.call(one, 'matches', 'button, input, a[href]'));
        if (!isThere) return hasReacted && !needsClick ? 'arrived' : 'lost';
        const isUsable = !this.isDisabled(element) && (this.aim(element) || this.visibleRects(element).length === 0);
        return isUsable || !hasReacted || guard.atBlur?.isIntact ? 'interrupted' : 'arrived';
    },

    // Call it after the release. Returns {verdict, emptied?}: that of judgeRelease(), or 'missed' if the press hit another element.
    endGuard() {
        const guard = this.guarding;
        if (!guard || guard.listeners.signal.aborted) return { verdict: 'arrived' };
        guard.listeners.abort();
        let verdict = guard.verdict ?? (guard.element ? this.judgeRelease(guard) : 'unseen');
        guard.changes?.disconnect();
        if (verdict === 'unseen') {
            // The page can hide its events from this script, and an iframe keeps those of its content.
            const element = this.find(guard.selector);
            const isHovered = one => one && this.call(one, 'matches', ':hover, iframe, :has(iframe)');
            verdict = !element || !this.isVisible(element) || isHovered(element) ? 'arrived' : 'lost';
        }
        return { verdict, emptied: guard.emptied ?? undefined };
    },

    // Call it in the page around a frame that gets a click. Any press that arrives here has missed the frame.
    guardFrame(selector) { return this.guard(selector, false); },

    // Returns whether the press has missed the frame.
    endFrameGuard() {
        this.guarding?.listeners.abort();
        this.guarding?.changes?.disconnect();
        return this.guarding?.verdict === 'missed';
    },
})
