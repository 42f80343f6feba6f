import FleetModel
import RootedFiles
import Synchronization

/// Runs a `browser.script.v1` job.
///
/// ```
///  tab ──▶ step ──▶ step ──▶ … ──▶ output
///           │ failed: take a screenshot
///           ├─ no effect is possible yet, or the script can be repeated ──▶ fail with the step's kind
///           └─ else ──▶ unsafe: an operator decides
/// ```
struct ScriptRun: Sendable {
    let parameters: ScriptParameters
    let access: BrowserAccess
    let writer: ResultWriter

    private var context: JobContext { writer.context }

    /// The time limit for the screenshot of a failed step.
    private static let failureScreenshotTime = Duration.seconds(5)

    /// The steps so far. Only the run's own task changes it.
    private final class Log: Sendable {
        struct State {
            var outcomes: [StepOutcome] = []
            var valueBytes = 0
            /// Whether a step that can have an effect has started.
            var hasActed = false
        }
        let state = Mutex(State())
    }

    func run() async throws -> ScriptOutput {
        let files = parameters.steps.compactMap { step -> String?? in
            switch step.action {
            case .screenshot(let capture): .some(capture.file)
            case .pdf(let capture): .some(capture.file)
            default: nil
            }
        }
        // Check this before the first step, which could have an effect.
        for file in Set(files) { try await writer.prepare(file) }
        let begin = ContinuousClock.now
        let options = parameters.page ?? PageOptions()
        let urls = parameters.steps.compactMap { step -> String? in
            if case .goto(let url, _, _) = step.action { url } else { nil }
        }
        let use = TabRequirements(
            options: options, urls: urls, countsConsoleErrors: true,
            countsRequests: parameters.steps.contains { step in
                if case .goto(_, .networkIdle, _) = step.action { true } else { false }
            }, readsRetryAfter: false,
            limit: .milliseconds(parameters.timeoutMilliseconds ?? ScriptParameters.timeoutMillisecondsDefault))
        let log = Log()
        var (output, report) = try await repeatable(log) {
            try await access.withPage(use, writer) { page, exchange, deadline in
                for (index, step) in parameters.steps.enumerated() {
                    try await take(step, index, page, exchange, options, log, deadline)
                }
                context.progress(1, "all steps have finished")
                let end = try await page.collect([], inlineUnits: 0, deadline)
                return ScriptOutput(finalURL: end.url, title: end.title, steps: log.state.withLock { $0.outcomes })
            }
        }
        output.report = report
        output.durationMilliseconds = (ContinuousClock.now - begin).milliseconds
        return output
    }

    /// Turns a failure into `unsafe` if the script must not be repeated.
    private func repeatable<Value>(_ log: Log, _ body: () async throws -> Value) async throws -> Value {
        do { return try await body() } catch {
            let failure = JobFailure(browser: error)
            guard log.state.withLock({ $0.hasActed }), !parameters.isRepeatable else { throw failure }
            throw JobFailure(
                .unsafe, code: failure.code,
                message: "earlier steps may have had an effect, so the script is not repeated: \(failure.message)")
        }
    }

    private func take(
        _ step: ScriptStep, _ index: Int, _ page: OpenPage, _ exchange: LazyExchangeDirectory, _ options: PageOptions,
        _ log: Log,
        _ whole: Deadline
    ) async throws {
        let words = "step \(index + 1) of \(parameters.steps.count): \(step.action.words)"
        context.progress(Double(index) / Double(parameters.steps.count), words)
        let begin = ContinuousClock.now
        do {
            let deadline = whole.capped(time(of: step))
            var outcome = StepOutcome(kind: step.action.kind)
            try await perform(step, page, exchange, options, index, &outcome, log, deadline)
            outcome.milliseconds = (ContinuousClock.now - begin).milliseconds
            log.state.withLock { $0.outcomes.append(outcome) }
            access.metrics.step(step.action.kind, isSuccess: true)
        } catch {
            access.metrics.step(step.action.kind, isSuccess: false)
            let failure = JobFailure(browser: error)
            let picture = await pictureOfFailure(failure, page, options)
            throw JobFailure(
                failure.kind, code: failure.code,
                message: "\(words): \(failure.message)" + (picture.map { "; screenshot: \($0.path)" } ?? ""))
        }
    }

    /// The time limit of a step. By default, a `wait` with `ms` gets at least that time, and a `goto` as much as a visit.
    private func time(of step: ScriptStep) -> Duration {
        if let own = step.timeoutMilliseconds { return .milliseconds(own) }
        let common = Duration.milliseconds(
            parameters.stepTimeoutMilliseconds ?? ScriptParameters.stepTimeoutMillisecondsDefault)
        switch step.action {
        case .wait(.milliseconds(let milliseconds)): return max(common, .milliseconds(milliseconds) + .seconds(1))
        case .goto where parameters.stepTimeoutMilliseconds == nil:
            return .milliseconds(VisitParameters.timeoutMillisecondsDefault)
        default: return common
        }
    }

    /// A screenshot of the failed step; nil if that fails too, because the step's failure is more important.
    private func pictureOfFailure(
        _ failure: JobFailure, _ page: OpenPage, _ options: PageOptions
    ) async -> FileReference? {
        guard writer.results != nil, !["cancelled", "browser.crashed", "browser.closed"].contains(failure.code) else {
            return nil
        }
        return try? await access.screenshot(
            ScreenshotOptions(), of: page, options, "-failed.png", writer, Deadline(in: Self.failureScreenshotTime)
        ).file
    }

    private func perform(
        _ step: ScriptStep, _ page: OpenPage, _ exchange: LazyExchangeDirectory, _ options: PageOptions, _ index: Int,
        _ outcome: inout StepOutcome, _ log: Log, _ deadline: Deadline
    ) async throws {
        /// Call this right before an action that can have an effect.
        func act() async throws {
            try await context.confirmClaim()
            log.state.withLock { $0.hasActed = true }
        }
        if case .goto(let url, let condition, let selector) = step.action {
            try await access.metrics.timing(.navigate) {
                try await page.open(url, until: condition, selector: selector, deadline)
            }
            let snapshot = try await page.collect([], inlineUnits: 0, deadline)
            outcome.url = snapshot.url
            outcome.status = snapshot.status == 0 ? nil : snapshot.status
            return
        }
        let frame = try await page.frame(step.frame, deadline)
        switch step.action {
        case .goto: break
        case .click(let selector, let count):
            let point = try await page.ready(selector, .click, in: frame, deadline)
            try await act()
            try await page.waitingForNavigation(deadline) {
                try await page.click(selector, at: point, count: count, in: frame, deadline)
            }
            if point.saves { page.watch.expectFile() }
        case .type(let selector, let text, let clear):
            let point = try await page.ready(selector, .click, in: frame, deadline)
            try await act()
            try await page.waitingForNavigation(deadline) {
                try await page.click(selector, at: point, in: frame, deadline)
                if clear { try await page.clear(selector, in: frame, deadline) }
                try await page.type(text, deadline)
            }
        case .press(let key, let selector):
            // Always valid here, because the parameters were checked.
            guard let stroke = KeyStroke(key) else { return }
            if let selector { _ = try await page.ready(selector, .input, in: frame, deadline) }
            try await act()
            if let selector { try await page.focus(selector, in: frame, deadline) }
            try await page.waitingForNavigation(deadline) { try await page.press(stroke, deadline) }
        case .select(let selector, let values):
            _ = try await page.ready(selector, .input, in: frame, deadline)
            try await act()
            try await page.waitingForNavigation(deadline) {
                outcome.values = try await page.choose(values, in: selector, in: frame, deadline)
            }
        case .scroll(.to(let selector)): _ = try await page.ready(selector, .view, in: frame, deadline)
        case .scroll(.by(let x, let y)): try await page.scroll(x: x, y: y, in: frame, deadline)
        case .wait(.selector(let selector, let state)):
            try await page.wait(for: selector, state, in: frame, deadline)
        case .wait(.text(let text)): try await page.wait(forText: text, in: frame, deadline)
        case .wait(.milliseconds(let milliseconds)):
            try await page.watch.wait(
                until: deadline, for: "the step waits for \(milliseconds) ms",
                PageWatch.pause(until: .now + .milliseconds(milliseconds)))
        case .evaluate(let expression):
            try await act()
            var value = "null"
            try await page.waitingForNavigation(deadline) {
                value = try await page.evaluate(expression, in: frame, deadline)
            }
            let bytesMax = access.settings.inlineBytesMax
            let isTooLarge = log.state.withLock { state in
                state.valueBytes += value.utf8.count
                return state.valueBytes > bytesMax
            }
            if isTooLarge { throw BrowserFailure.tooLarge("the total of this script's values", bytesMax) }
            outcome.value = RawJSON(unchecked: value)
        case .screenshot(let capture):
            outcome.picture = try await access.screenshot(
                capture, of: page, options, "-\(index + 1).png", writer, deadline)
        case .pdf(let capture):
            outcome.pdf = try await access.pdf(capture, of: page, "-\(index + 1).pdf", writer, deadline)
        case .upload(let selector, let files):
            try await page.wait(for: selector, .attached, in: frame, deadline)
            let paths = try await access.copy(files, to: exchange)
            try await act()
            try await page.upload(paths, to: selector, in: frame, deadline)
        }
    }
}
