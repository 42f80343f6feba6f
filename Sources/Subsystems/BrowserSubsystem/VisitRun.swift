import FleetModel
import Outbound
import RootedFiles

/// Runs a `browser.visit.v1` job.
///
/// ```
///  tab ──▶ open, wait ──▶ evaluate ──▶ read title, text, … ──▶ check the status ──▶ screenshot, PDF ──▶ output
/// ```
struct VisitRun: Sendable {
    let parameters: VisitParameters
    let access: BrowserAccess
    let writer: ResultWriter
    let credentials: JobCredentials

    private var context: JobContext { writer.context }

    func run() async throws -> VisitOutput {
        // Check this before opening the page, because opening it can have effects.
        if let capture = parameters.screenshot { try await writer.prepare(capture.file) }
        if let capture = parameters.pdf { try await writer.prepare(capture.file) }
        let begin = ContinuousClock.now
        let use = TabRequirements(
            options: parameters.page ?? PageOptions(), urls: [parameters.url],
            countsConsoleErrors: parameters.want?.contains(.consoleErrors) ?? false,
            watchesRequests: parameters.condition == .networkIdle || parameters.failOnStatus == true
                || parameters.retryStatus != nil,
            limit: .milliseconds(parameters.timeoutMilliseconds ?? VisitParameters.timeoutMillisecondsDefault))
        var (output, report) = try await access.withPage(use, credentials) { page in
            context.progress(0, "opening \(PageURL.host(parameters.url) ?? "the page")")
            try await access.metrics.timing(.navigate) {
                try await page.open(parameters.url, until: parameters.condition, selector: parameters.selector)
            }
            context.progress(0.5, "the page has loaded")
            return try await results(page)
        }
        output.report = report
        output.durationMilliseconds = (ContinuousClock.now - begin).milliseconds
        try output.remove(credentials.used)
        return output
    }

    private func results(_ page: OpenPage) async throws -> VisitOutput {
        let inlineMax = access.settings.inlineBytesMax
        // Evaluate first, because the expression can change the page.
        var value: String?
        if let expression = parameters.evaluate {
            value = try await page.evaluate(expression, in: page.top)
            if value?.utf8.count ?? 0 > inlineMax {
                throw BrowserFailure.tooLarge("the value of 'evaluate'", inlineMax)
            }
        }
        let snapshot = try await access.metrics.timing(.collect) {
            try await page.collect(Set(parameters.want ?? []), inlineUnits: inlineMax)
        }
        try credentials.checkTokens(status: snapshot.status, from: snapshot.url)
        let (status, retried) = (snapshot.status, parameters.retryStatus)
        if parameters.failOnStatus == true && status >= 400 || retried?.contains(status) == true {
            throw JobFailure(
                StatusRules.kind(of: status, retryAfter: page.watch.page.retryAfter, retried: retried),
                code: "browser.status-\(status)", message: "the server answered \(status)")
        }
        var output = VisitOutput(
            finalURL: snapshot.url, status: snapshot.status == 0 ? nil : snapshot.status, title: snapshot.title)
        output.value = value.map { RawJSON(unchecked: $0) }
        output.links = snapshot.links?.list
        output.linksTotal = snapshot.links?.total
        output.text = try await text(snapshot.text, "text", ".txt", page)
        output.html = try await text(snapshot.html, "html", ".html", page)
        if let capture = parameters.screenshot {
            output.screenshot = try await writer.screenshot(capture, of: page, ".png")
            if output.screenshot == nil { output.withheld = ["screenshot"] }
        }
        if let capture = parameters.pdf {
            output.pdf = try await writer.pdf(capture, of: page, ".pdf")
            if output.pdf == nil { output.withheld = (output.withheld ?? []) + ["pdf"] }
        }
        return output
    }

    private func text(
        _ content: OpenPage.Snapshot.Text?, _ name: String, _ suffix: String, _ page: OpenPage
    ) async throws -> PageText? {
        guard let content else { return nil }
        if let text = content.text, text.utf8.count <= access.settings.inlineBytesMax { return PageText(text) }
        return PageText(
            try await writer.file(suffix, at: nil) { sink in
                if let text = content.text {
                    try await sink.write(Array(text.utf8))
                } else {
                    try await page.write(name, units: content.units ?? 0, to: sink)
                }
            })
    }
}
