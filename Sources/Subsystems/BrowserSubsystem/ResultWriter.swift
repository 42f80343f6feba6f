import FleetModel
import Outbound
import RootedFiles
import Roots
import SubsystemKit

/// Writes results that are too large for the job's output to files under a root.
struct ResultWriter: Sendable {
    /// Nil if there is no writable root.
    let results: ResultFiles?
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
            try await write(sink)
            let file = try await sink.finish()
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

    /// Takes a screenshot and writes it to a file. Nil if it is withheld, because the page shows a secret of this job.
    func screenshot(_ capture: ScreenshotOptions, of page: OpenPage, frame: String? = nil, _ suffix: String)
        async throws -> PagePicture?
    {
        var picture: OpenPage.Picture?
        let reference = try await self.capture(page, suffix, at: capture.file) { sink in
            picture = try await page.screenshot(capture, frame: frame)
            try await sink.write(picture?.bytes ?? [])
        }
        guard let reference, let picture else { return nil }
        return PagePicture(file: reference, width: picture.width, height: picture.height, cut: picture.isCut)
    }

    /// Prints the page to a PDF file. Nil if it is withheld, because the page shows a secret of this job.
    func pdf(_ capture: PDFOptions, of page: OpenPage, _ suffix: String) async throws -> FileReference? {
        try await self.capture(page, suffix, at: capture.file) { try await page.pdf(capture, to: $0) }
    }

    struct ShowsSecret: Error {}

    /// A page notices when it is printed. So it is captured whatever it shows, or it could use that to test guesses of a secret.
    private func capture(_ page: OpenPage, _ suffix: String, at path: String?, _ write: (FileSink) async throws -> Void)
        async throws -> FileReference?
    {
        try await metrics.timing(.capture) {
            do {
                return try await file(suffix, at: path) { sink in
                    let before = try await page.showsSecret()
                    try await write(sink)
                    if try await page.showsSecret() || before { throw ShowsSecret() }
                }
            } catch is ShowsSecret {
                return nil
            }
        }
    }
}

extension OpenPage {
    fileprivate func showsSecret() async throws -> Bool {
        if secrets.isEmpty { return false }
        return secrets.occur(in: try await call("capturedText", [], in: top, as: String.self))
    }
}
