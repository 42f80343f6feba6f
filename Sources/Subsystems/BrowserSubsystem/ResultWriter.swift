import FleetModel
import Outbound
import RootedFiles
import SubsystemKit

/// Writes results that are too large for the job's output to files under a root.
struct ResultWriter: Sendable {
    /// Nil if there is no writable root.
    let results: ResultFiles?
    let mask: SecretMask
    let context: JobContext
    let metrics: BrowserMetrics

    /// Writes a file, which appears complete or not at all.
    ///
    /// - Parameters:
    ///   - suffix: added to the name, if the name is derived from the job's key.
    ///   - path: the path from the job's parameters; if nil, the path is derived from the job's key.
    ///   - write: writes the content.
    /// - Throws: `browser.no-file-root`; `FileError`.
    func file(
        _ suffix: String, at path: String?, _ write: (FileSink) async throws -> Void
    ) async throws -> FileReference {
        guard let results else { throw BrowserFailure.noFileRoot }
        let sink = try await results.sink(for: context, suffix: suffix, at: path)
        do {
            try await write(sink.filtered(by: mask.filter))
            let file = try await sink.finish { try await context.confirmClaim() }
            metrics.wroteFile(file.bytes)
            return file
        } catch {
            await sink.abandon()
            throw error
        }
    }

    /// Checks in advance whether a file can be written: whether there is a root, permission and disk space.
    ///
    /// - Parameter path: the path from the job's parameters.
    func prepare(_ path: String?) async throws {
        guard let results else { throw BrowserFailure.noFileRoot }
        let sink = try await results.sink(for: context, at: path, reserving: ResultFiles.reservedBytes)
        await sink.abandon()
    }

    /// Takes a screenshot and writes it to a file.
    func screenshot(_ capture: ScreenshotOptions, of page: OpenPage, _ suffix: String) async throws -> PagePicture {
        try await metrics.timing(.capture) {
            try await refuseSecret(on: page)
            let picture = try await page.screenshot(fullPage: capture.fullPage ?? false)
            let reference = try await file(suffix, at: capture.file) { try await $0.write(picture.png) }
            return PagePicture(file: reference, width: picture.width, height: picture.height, cut: picture.isCut)
        }
    }

    /// Prints the page to a PDF file.
    func pdf(_ capture: PDFOptions, of page: OpenPage, _ suffix: String) async throws -> FileReference {
        try await metrics.timing(.capture) {
            try await refuseSecret(on: page)
            return try await file(suffix, at: capture.file) { try await page.pdf(capture, to: $0) }
        }
    }

    /// A secret cannot be masked in a picture, so a page that shows one is not captured.
    private func refuseSecret(on page: OpenPage) async throws {
        // A host can show a secret that an earlier job has sent, so it does not matter which ones this job names.
        guard !mask.isEmpty else { return }
        let text = try await page.call("capturedText", [], in: page.top, as: String.self)
        guard mask(text) != text else { return }
        throw JobFailure(
            .permanent, code: "secret.on-page",
            message:
                "the page shows a secret, which cannot be masked in a screenshot or a PDF; ask for its text instead")
    }
}
