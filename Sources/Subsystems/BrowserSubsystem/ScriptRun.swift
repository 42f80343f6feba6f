import FleetModel
import Outbound
import RootedFiles

/// Runs a `browser.script.v1` job.
///
/// ```
///  tab ──▶ step ──▶ step ──▶ … ──▶ output
///           │ failed: take a screenshot
///           ├─ no effect is possible yet, or the script can be repeated ──▶ fail with the step's kind
///           └─ else ──▶ unsafe: an operator decides
/// ```
final class ScriptRun {
    private let parameters: ScriptParameters
    private let access: BrowserAccess
    private let writer: ResultWriter
    private let credentials: JobCredentials
    /// The passwords of the script, by the index of the step that types each.
    private var passwords: [Int: JobCredentials.Password] = [:]
    /// The size of the values of `evaluate` so far.
    private var valueBytes = 0
    /// Whether a step that can have an effect has started.
    private var hasActed = false

    private var context: JobContext { writer.context }

    /// The time limit for the screenshot of a failed step.
    private static let failureScreenshotTime = Duration.seconds(5)

    init(parameters: ScriptParameters, access: BrowserAccess, writer: ResultWriter, credentials: JobCredentials) {
        self.parameters = parameters
        self.access = access
        self.writer = writer
        self.credentials = credentials
    }

    func run() async throws -> ScriptOutput {
        let captures = parameters.steps.map(\.action).filter { $0.kind == .screenshot || $0.kind == .pdf }
        // Check this before the first step, which could have an effect.
        for file in Set(captures.map(\.file)) { try await writer.prepare(file) }
        for (index, step) in parameters.steps.enumerated() {
            if case .typePassword(_, let name) = step.action { passwords[index] = try await credentials.password(name) }
        }
        let begin = ContinuousClock.now
        let urls = parameters.steps.compactMap { step -> String? in
            if case .goto(let url, _, _) = step.action { url } else { nil }
        }
        let use = TabRequirements(
            options: parameters.page ?? PageOptions(), urls: urls, countsConsoleErrors: true,
            watchesRequests: parameters.steps.contains { step in
                if case .goto(_, .networkIdle, _) = step.action { true } else { false }
            },
            limit: .milliseconds(parameters.timeoutMilliseconds ?? ScriptParameters.timeoutMillisecondsDefault),
            signIn: passwords.isEmpty ? nil : SignIn())
        do {
            var (output, report) = try await access.withPage(use, credentials) { page in
                var outcomes: [StepOutcome] = []
                for (index, step) in parameters.steps.enumerated() {
                    outcomes.append(try await take(step, index, page))
                }
                context.progress(1, "all steps have finished")
                let end = try await page.collect([], inlineUnits: 0)
                return ScriptOutput(finalURL: end.url, title: end.title, steps: outcomes)
            }
            output.report = report
            output.durationMilliseconds = (ContinuousClock.now - begin).milliseconds
            // The browser shortens the URLs in its own errors, and a part of a password would not be found.
            if !passwords.isEmpty, report.consoleErrors?.isEmpty == false {
                (output.report.consoleErrors, output.withheld) = (nil, ["report.console_errors"])
            }
            try output.remove(credentials.used)
            return output
        } catch let error where !(error is JobCredentials.StaleToken) {
            let failure = JobFailure(browser: error)
            guard hasActed, !parameters.isRepeatable else { throw failure }
            throw JobFailure(
                .unsafe, code: failure.code,
                message: "earlier steps may have had an effect, so the script is not repeated: \(failure.message)")
        }
    }

    private func take(
        _ step: ScriptStep, _ index: Int, _ page: OpenPage
    ) async throws -> StepOutcome {
        let words = "step \(index + 1) of \(parameters.steps.count): \(step.action.words)"
        context.progress(Double(index) / Double(parameters.steps.count), words)
        let begin = ContinuousClock.now
        do {
            var outcome = try await perform(step, index, page.until(page.deadline.capped(time(of: step))))
            if let refusal = page.use.signIn?.refusal { throw refusal }
            outcome.milliseconds = (ContinuousClock.now - begin).milliseconds
            return outcome
        } catch let error where !(error is JobCredentials.StaleToken) {
            let failure = page.use.signIn?.refusal ?? JobFailure(browser: error)
            let picture = await pictureOfFailure(failure, page)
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
    private func pictureOfFailure(_ failure: JobFailure, _ page: OpenPage) async -> FileReference? {
        guard writer.results != nil, !["cancelled", "browser.crashed", "browser.closed"].contains(failure.code) else {
            return nil
        }
        let extended = page.until(Deadline(in: Self.failureScreenshotTime))
        do {
            try await extended.removePasswords()
            return try await writer.screenshot(ScreenshotOptions(), of: extended, "-failed.png")?.file
        } catch {
            return nil
        }
    }

    /// Call this right before an action that can have an effect.
    private func act() async throws {
        try await context.confirmClaim()
        hasActed = true
    }

    private func perform(
        _ step: ScriptStep, _ index: Int, _ page: OpenPage
    ) async throws -> StepOutcome {
        var outcome = StepOutcome(kind: step.action.kind)
        let sendsPassword = passwords[index - 1] != nil
        if !sendsPassword { try await page.removePasswords() }
        let frame = try await page.frame(step.frame)
        switch step.action {
        case .goto(let url, let condition, let selector):
            try await access.metrics.timing(.navigate) {
                try await page.open(url, until: condition, selector: selector)
            }
            let snapshot = try await page.collect([], inlineUnits: 0)
            if !hasActed { try credentials.checkTokens(status: snapshot.status, from: snapshot.url) }
            outcome.url = snapshot.url
            outcome.status = snapshot.status == 0 ? nil : snapshot.status
        case .click(let selector, let count):
            let point = try await page.ready(selector, .click, in: frame)
            try await act()
            try await page.waitingForNavigation {
                try await page.click(selector, at: point, count: count, in: frame)
            }
        case .type(let selector, let text, let clear):
            let point = try await page.ready(selector, .click, in: frame)
            try await act()
            try await page.waitingForNavigation {
                try await page.click(selector, at: point, in: frame)
                if clear { try await page.clear(selector, in: frame) }
                try await page.type(text)
            }
        case .typePassword(let selector, _):
            guard let password = passwords[index] else { preconditionFailure("all passwords are read at the start") }
            try await page.prepare(
                password, for: selector, button: parameters.steps[index + 1].action.selectors.first, in: frame)
            try await act()
            try await page.fill(password, in: frame)
        case .press(let key, let selector):
            // Always valid here, because the parameters were checked.
            guard let stroke = KeyStroke(key) else { break }
            if let selector { _ = try await page.ready(selector, .input, in: frame) }
            try await act()
            if let selector { try await page.focus(selector, in: frame) }
            try await page.waitingForNavigation { try await page.press(stroke) }
        case .select(let selector, let values):
            _ = try await page.ready(selector, .input, in: frame)
            try await act()
            try await page.waitingForNavigation {
                outcome.values = try await page.choose(values, in: selector, in: frame)
            }
        case .scroll(let selector): _ = try await page.ready(selector, .view, in: frame)
        case .wait(.selector(let selector, let state)):
            try await page.wait(for: selector, state, in: frame)
        case .wait(.text(let text)): try await page.wait(forText: text, in: frame)
        case .wait(.milliseconds(let milliseconds)):
            try await page.watch.wait(
                until: page.deadline, for: "the step waits for \(milliseconds) ms",
                PageWatch.pause(until: .now + .milliseconds(milliseconds)))
        case .evaluate(let expression):
            try await act()
            var value = "null"
            try await page.waitingForNavigation {
                value = try await page.evaluate(expression, in: frame)
            }
            let bytesMax = access.settings.inlineBytesMax
            valueBytes += value.utf8.count
            if valueBytes > bytesMax { throw BrowserFailure.tooLarge("the total of this script's values", bytesMax) }
            outcome.value = RawJSON(unchecked: value)
        case .screenshot(let capture):
            outcome.picture = try await writer.screenshot(capture, of: page, "-\(index + 1).png")
        case .pdf(let capture):
            outcome.pdf = try await writer.pdf(capture, of: page, "-\(index + 1).pdf")
        }
        if sendsPassword { try await page.waitUntilPasswordIsTaken(in: frame) }
        return outcome
    }
}
