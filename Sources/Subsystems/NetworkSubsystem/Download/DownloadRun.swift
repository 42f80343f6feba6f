import CurlClient
import Digests
import FleetModel
import FoundationEssentials
import Outbound
import RootedFiles
import Roots
import SubsystemKit
import SystemThreads

extension NetworkSubsystem {
    package var download: JobDefinition {
        JobDefinition(
            DownloadParameters.self,
            summary: "downloads a file over HTTP, verifies it, and resumes after interruptions",
            timeout: .milliseconds(DownloadParameters.timeoutMillisecondsMax + 60_000)
        ) { [self] (parameters: DownloadParameters, context: JobContext) -> DownloadOutput in
            try await credentials.withCredentials { credentials in
                try await metrics.downloading { try await attempt(parameters, credentials, context) }
            }
        }
    }

    /// Runs one attempt, and decides what happens to the partial file.
    private func attempt(
        _ parameters: DownloadParameters, _ credentials: JobCredentials, _ context: JobContext
    ) async throws -> DownloadOutput {
        let checks = DownloadChecks(parameters, bytesMax: settings.downloadBytesMax)
        let mark = FileMark(
            key: context.key, life: try await context.life(), effect: "download \(parameters.url) \(parameters.path)")
        let part = PartialFile(
            parameters, target: try parameters.target(), mark: mark, files: roots.files(for: context), context)
        do {
            let output = try await download(parameters, to: part, checks, credentials, context)
            await part.remove()
            return output
        } catch {
            if (error as? LimitError)?.failure.limitWait == nil { metrics.downloaded(.failed) }
            let failure: any Error =
                switch error {
                case let error as FileError: JobFailure(error)
                case let error as CurlError: JobFailure(error)
                case let error as AsyncSemaphore.Overloaded: JobFailure.overloaded(error.description)
                default: error
                }
            // On a full disk, the parts of downloads that wait for each other's space would stay until all of them have failed.
            if JobFailure(failure).kind == .permanent || (error as? FileError)?.reason == .noSpace {
                await part.remove()
            } else {
                await part.suspend()
            }
            throw failure
        }
    }

    private func download(
        _ parameters: DownloadParameters, to part: PartialFile, _ checks: DownloadChecks, _ credentials: JobCredentials,
        _ context: JobContext
    ) async throws -> DownloadOutput {
        let isRedirectable = try credentials.checkDownload(of: parameters.url, with: parameters.credentials)
        let (target, files) = (try parameters.target(), roots.files(for: context))
        try roots.checkWritable(target)
        let ifExists = parameters.ifExists ?? .replace
        if let present = try await present(target, in: files, ifExists, checks, part.mark) { return present }
        // First the worker's own limit, so that no slot of the fleet is held while waiting for it.
        return try await semaphore.withPermit(within: settings.limitWait) {
            try await context.limits.withPermit("network.connections") {
                // For the first request. A job that must wait for it has not touched a file.
                let host = try CurlURL(parameters.url).host
                try await HostPause("network", host: host, credentials: parameters.credentials, context).check()
                try await context.limits.spend(1, of: "network.host.\(try parameters.host())")
                try await part.resume()
                // The bandwidth limit counts from here.
                let begin = ContinuousClock.now
                let transfer = try DownloadTransfer(
                    self, parameters, credentials, isRedirectable: isRedirectable, context, part)
                let received = try await transfer.run()
                let duration = ContinuousClock.now - begin
                let sha256 = try await verified(part, checks, isInOnePiece: received.resumed == 0)
                do {
                    try await part.commit(replacing: ifExists == .replace)
                } catch let error as FileError where error.reason == .exists && ifExists == .keep {
                    if let present = try await present(target, in: files, .keep, checks, part.mark) { return present }
                    throw FileError(
                        .busy, "\(target)", "was created and deleted again while the download was being saved")
                }
                metrics.downloaded(.done, in: duration)
                return try DownloadOutput(target, sha256, received, duration, without: credentials.used)
            }
        }
    }

    /// Checks the size and checksum of the downloaded file.
    ///
    /// - Parameter isInOnePiece: false if the file was downloaded in parts. Then a mismatch is transient, and the next attempt
    ///   starts again.
    /// - Returns: its SHA-256.
    private func verified(
        _ part: PartialFile, _ checks: DownloadChecks, isInOnePiece: Bool
    ) async throws -> String {
        do {
            try checks.check(size: await part.bytes)
            let sha256 = try await part.digest(.sha256)
            if let algorithm = checks.checksum?.algorithm { try checks.check(digest: try await part.digest(algorithm)) }
            return sha256
        } catch let failure as JobFailure where failure.kind == .permanent && !isInOnePiece {
            await part.discard()
            throw JobFailure(
                .transient, code: failure.code, message: "\(failure.message); the next attempt starts again")
        }
    }

    /// The output if the file already exists and no download is needed; nil otherwise.
    private func present(
        _ target: RootedPath, in files: JobFiles, _ ifExists: DownloadParameters.ExistingFile, _ checks: DownloadChecks,
        _ mark: FileMark
    ) async throws -> DownloadOutput? {
        guard ifExists != .replace, try await files.status(target, followingLast: true) != nil else { return nil }
        let file = try await files.open(target)
        let isOurs = try await file.hasMark(mark)
        guard ifExists == .keep || isOurs else {
            throw FileError(
                .exists, "\(target)", "already exists; delete it, or set 'if_exists' to 'replace' or 'keep'")
        }
        try checks.check(size: file.bytes)
        let sha256 = try await file.digest(.sha256)
        if let algorithm = checks.checksum?.algorithm {
            try checks.check(digest: algorithm == .sha256 ? sha256 : try await file.digest(algorithm))
        }
        metrics.downloaded(.kept)
        return DownloadOutput(target, sha256, bytes: file.bytes, status: isOurs ? "repeated" : "kept")
    }
}

/// The checks of a job's file: its size and checksum.
struct DownloadChecks: Sendable {
    let checksum: Checksum?
    private let size: Int64?
    private let bytesMax: Int64

    init(_ parameters: DownloadParameters, bytesMax: Int64) {
        checksum = parameters.checksum.flatMap { Checksum($0) }
        size = parameters.size
        self.bytesMax = bytesMax
    }

    /// Checks the size. Also used for the announced size, so that a wrong one fails before the download.
    func check(size bytes: Int64) throws(JobFailure) {
        try check(atLeast: bytes)
        if let size, bytes != size {
            throw JobFailure(
                .permanent, code: "network.size-mismatch",
                message: "the file has \(bytes) bytes, expected \(size) ('size')")
        }
    }

    /// Checks that the file can have at least this many bytes.
    func check(atLeast bytes: Int64) throws(JobFailure) {
        if bytes > bytesMax {
            throw JobFailure(
                .permanent, code: "network.too-large",
                message: "the file is larger than \(bytesMax) bytes, the limit for downloads (network.download_bytes)")
        }
        if let size, bytes > size {
            throw JobFailure(
                .permanent, code: "network.size-mismatch",
                message: "the file has more than \(size) bytes, the expected size ('size')")
        }
    }

    func check(digest: String) throws(JobFailure) {
        if let checksum, digest != checksum.digest {
            throw JobFailure(
                .permanent, code: "network.checksum-mismatch",
                message:
                    "the file has the \(checksum.algorithm.rawValue) checksum \(digest), expected \(checksum.digest)")
        }
    }
}

extension DownloadOutput {
    init(_ target: RootedPath, _ sha256: String, bytes: Int64, status: String) {
        self.init(
            path: "\(target)", bytes: bytes, sha256: sha256, status: status, resumedBytes: 0, requests: 0,
            finalURL: nil, etag: nil, lastModified: nil, transferMilliseconds: 0, bytesPerSecond: 0)
    }

    init(
        _ target: RootedPath, _ sha256: String, _ received: DownloadTransfer.Received, _ duration: Duration,
        without secrets: UsedSecrets
    ) throws {
        self.init(
            path: "\(target)", bytes: received.bytes, sha256: sha256, status: "downloaded",
            resumedBytes: received.resumed, requests: received.requests, finalURL: received.head?.finalURL,
            etag: received.head?.header("ETag"), lastModified: received.head?.header("Last-Modified"),
            contentEncoding: received.head?.header("Content-Encoding").flatMap { $0 == "identity" ? nil : $0 },
            transferMilliseconds: duration.milliseconds,
            bytesPerSecond: Int64(Double(received.transferred) / max(duration / .seconds(1), 1e-6)))
        try secrets.remove(&finalURL, as: "final_url", in: &withheld)
        try secrets.remove(&contentEncoding, as: "content_encoding", in: &withheld)
        try secrets.remove(&etag, as: "etag", in: &withheld)
        try secrets.remove(&lastModified, as: "last_modified", in: &withheld)
    }
}
