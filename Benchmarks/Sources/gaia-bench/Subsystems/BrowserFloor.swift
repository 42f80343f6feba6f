import BrowserPool
import Glibc
import ProcessRunner

/// The reference for the browser pool: a minimal Python script that starts the browser with the same options and uses the same
/// protocol over the same kind of socket.
enum BrowserFloor {
    /// The measured times, in seconds.
    struct Figures: Sendable {
        var coldTabs = 0.0
        var coldPages = 0.0
        /// One new tab with its own browser context, in a running browser.
        var tabMedian = 0.0
        var tabMax = 0.0
        /// All visits, each in a new tab that is closed afterwards.
        var visits = 0.0
        /// All visits, in tabs that were opened before.
        var warmVisits = 0.0
        /// All screenshots, each in a new tab that is closed afterwards.
        var screenshots = 0.0
    }

    /// The page to visit, and how often.
    struct Visits: Sendable {
        var url: String
        var count: Int
        var screenshots: Int
        /// The number of visits at once.
        var slots: Int
    }

    private static let arguments = [
        "--remote-debugging-pipe", "--disable-gpu", "--process-per-site", "--renderer-process-limit=4",
        "--disable-features=SpareRendererForSitePerProcess,BackForwardCache",
    ]

    static func measure(
        _ settings: BrowserPoolSettings, _ tabs: Int, _ visits: Visits
    ) async throws -> Figures {
        guard let browser = settings.executable ?? BrowserExecutable.candidates.first(where: { access($0, X_OK) == 0 })
        else { throw failure("no browser is installed") }
        let account = try ProgramAccounts(settings.user).next()
        let user = account.map { "\($0.userID):\($0.groupID)" } ?? ""
        let sandbox = settings.sandbox == .off ? ["--no-sandbox"] : []
        // The same size as the pool's, because a larger screenshot takes longer.
        let window = ["--window-size=1280,720"]
        let counts = [tabs, visits.count, visits.screenshots, visits.slots].map(String.init)
        let directory = "\(settings.profileParent)/floor"
        let runner = ProcessRunner()
        let result: Result<ProcessEnd, any Error>
        do {
            let python = try ExecutableFile(path: "/usr/bin/python3")
            let command = ProcessCommand(
                python,
                ["-c", script, user, directory, visits.url] + counts + [browser] + arguments + window + sandbox,
                environment: ["PATH": "/usr/bin:/bin"], timeout: .seconds(300))
            result = .success(try await runner.run(command))
        } catch { result = .failure(error) }
        await runner.close()
        let end = try result.get()
        let numbers = String(decoding: end.output.bytes, as: UTF8.self).split(whereSeparator: \.isWhitespace)
            .compactMap { Double($0) }
        guard numbers.count == 7 else {
            throw failure("the script failed: \(String(decoding: end.error.bytes, as: UTF8.self).suffix(500))")
        }
        var figures = Figures()
        (figures.coldTabs, figures.coldPages) = (numbers[0], numbers[1])
        (figures.tabMedian, figures.tabMax) = (numbers[2], numbers[3])
        (figures.visits, figures.warmVisits, figures.screenshots) = (numbers[4], numbers[5], numbers[6])
        return figures
    }

    /// Runs as `python3 -c SCRIPT USER PROFILE URL TABS VISITS SCREENSHOTS SLOTS BROWSER ARGUMENT…`. Writes the members of
    /// ``Figures``, in seconds: new tabs with a context each; new tabs in one context; the median and the slowest of ten single
    /// new tabs; visits in new tabs; visits in open tabs; and screenshots in new tabs.
    static let script = """
        import json, os, shutil, socket, subprocess, sys, time
        user, profile, url = sys.argv[1:4]
        tabs, visits, screenshots, slots = map(int, sys.argv[4:8])
        arguments = sys.argv[8:]

        class Browser:
            def __init__(self, number):
                ours, theirs = socket.socketpair()
                directory = f'{profile}/{number}'
                os.makedirs(directory)
                os.chmod(profile, 0o711)
                account = [int(id) for id in user.split(':')] if user else None
                if account: os.chown(directory, *account)
                def become():
                    os.dup2(theirs.fileno(), 3); os.dup2(theirs.fileno(), 4)
                    os.set_inheritable(3, True); os.set_inheritable(4, True)
                    if account: os.setgroups([]); os.setgid(account[1]); os.setuid(account[0])
                self.process = subprocess.Popen(
                    arguments + [f'--user-data-dir={directory}'], preexec_fn=become, close_fds=False,
                    stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
                    env={'HOME': directory, 'PATH': '/usr/bin:/bin'})
                theirs.close()
                self.socket, self.buffer, self.id, self.answers = ours, b'', 0, {}
            def send(self, method, session=None, **params):
                self.id += 1
                message = {'id': self.id, 'method': method, 'params': params}
                if session: message['sessionId'] = session
                self.socket.sendall(json.dumps(message).encode() + b'\\0')
                return self.id
            def read(self):
                while b'\\0' not in self.buffer: self.buffer += self.socket.recv(1 << 20)
                message, self.buffer = self.buffer.split(b'\\0', 1)
                return json.loads(message)
            def wait(self, id):
                while id not in self.answers:
                    message = self.read()
                    if 'id' in message: self.answers[message['id']] = message['result']
                return self.answers.pop(id)
            # Jobs are generators. They yield the id of a command, or a session whose page must load, and wait for it.
            def run(self, jobs, slots):
                waiting, jobs, running = {}, iter(jobs), 0
                def go(job, value=None):
                    try: waiting[job.send(value)] = job
                    except StopIteration: return 0
                    return 1
                while True:
                    while running < slots and (job := next(jobs, None)): running += go(job)
                    if not running: return
                    message = self.read()
                    loaded = message.get('method') == 'Page.loadEventFired'
                    job = waiting.pop(message['sessionId'] if loaded else message.get('id'), None)
                    if job: running += go(job, message.get('result')) - 1
            def call(self, method, **params): return self.wait(self.send(method, **params))
            def close(self): self.process.kill(); self.process.wait()

        def contexts():
            browser = Browser(1)
            ids = [browser.send('Target.createBrowserContext', disposeOnDetach=True) for _ in range(tabs)]
            made = [browser.wait(id)['browserContextId'] for id in ids]
            ids = [browser.send('Target.createTarget', url='about:blank', browserContextId=c) for c in made]
            pages = [browser.wait(id)['targetId'] for id in ids]
            for id in [browser.send('Target.attachToTarget', targetId=p, flatten=True) for p in pages]: browser.wait(id)
            return browser

        def one():
            browser = Browser(2)
            for id in [browser.send('Target.createTarget', url='about:blank') for _ in range(tabs)]: browser.wait(id)
            return browser

        def timed(body):
            start = time.monotonic()
            browser = body()
            took = time.monotonic() - start
            browser.close()
            return took

        first, second = timed(contexts), timed(one)
        browser, single = Browser(3), []
        browser.call('Browser.getVersion')
        for _ in range(10):
            start = time.monotonic()
            context = browser.call('Target.createBrowserContext', disposeOnDetach=True)['browserContextId']
            page = browser.call('Target.createTarget', url='about:blank', browserContextId=context)['targetId']
            browser.call('Target.attachToTarget', targetId=page, flatten=True)
            single.append(time.monotonic() - start)
            browser.call('Target.disposeBrowserContext', browserContextId=context)
        browser.close()
        single.sort()

        def opened(browser):
            context = (yield browser.send('Target.createBrowserContext', disposeOnDetach=True))['browserContextId']
            page = (yield browser.send('Target.createTarget', url='about:blank', browserContextId=context))['targetId']
            session = (yield browser.send('Target.attachToTarget', targetId=page, flatten=True))['sessionId']
            yield browser.send('Page.enable', session)
            return context, session
        def seen(browser, session):
            yield browser.send('Page.navigate', session, url=url)
            yield session
        def visit(browser, session):
            yield from seen(browser, session)
            text = 'document.title + document.body.innerText + document.links.length'
            yield browser.send('Runtime.evaluate', session, expression=text, returnByValue=True)
        def picture(browser, session):
            yield from seen(browser, session)
            size = (yield browser.send('Page.getLayoutMetrics', session))['cssContentSize']
            clip = {'x': 0, 'y': 0, 'width': size['width'], 'height': size['height'], 'scale': 1}
            yield browser.send('Page.captureScreenshot', session, clip=clip, captureBeyondViewport=True,
                optimizeForSpeed=True)
        def whole(browser, body):
            context, session = yield from opened(browser)
            yield from body(browser, session)
            yield browser.send('Target.disposeBrowserContext', browserContextId=context)
        def taking(jobs):
            start = time.monotonic()
            browser.run(jobs, slots)
            return time.monotonic() - start

        browser, ready = Browser(4), []
        browser.run([whole(browser, visit)], 1)
        cold = taking([whole(browser, visit) for _ in range(visits)])
        def keep(): ready.append((yield from opened(browser)))
        browser.run([keep() for _ in range(visits)], slots)
        warm = taking([visit(browser, session) for _, session in ready])
        for context, _ in ready: browser.call('Target.disposeBrowserContext', browserContextId=context)
        pictures = taking([whole(browser, picture) for _ in range(screenshots)])
        browser.close()
        shutil.rmtree(profile)
        print(first, second, single[5], single[9], cold, warm, pictures)
        """
}
