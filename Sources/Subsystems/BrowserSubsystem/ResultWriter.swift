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
}
