import CurlClient
import Digests
import FleetModel
import FoundationEssentials
import Outbound
import RootedFiles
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
                do {
                    return try await metrics.downloading { try await download(parameters, credentials, context) }
                } catch {
                    if (error as? LimitError)?.failure.limitWait == nil { metrics.downloaded(.failed) }
                    switch error {
                    case let error as FileError: throw JobFailure(error)
                    case let error as CurlError: throw JobFailure(error)
                    case let error as AsyncSemaphore.Overloaded: throw JobFailure.overloaded(error.description)
                    default: throw error
                    }
                }
            }
        }
    }

    private func download(
        _ parameters: DownloadParameters, _ credentials: JobCredentials, _ context: JobContext
    ) async throws -> DownloadOutput {
        let isRedirectable = try credentials.checkDownload(of: parameters.url, with: parameters.credentials)
        let target = try parameters.target()
        try roots.checkWritable(target)
        let checks = DownloadChecks(parameters, key: context.key, bytesMax: settings.downloadBytesMax)
        let ifExists = parameters.ifExists ?? .replace
        if let present = try await present(target, ifExists, checks) { return present }
        // First the worker's own limit, so that no slot of the fleet is held while waiting for it.
        return try await semaphore.withPermit(within: settings.limitWait) {
            try await context.limits.withPermit("network.connections") {
                // For the first request. A job that must wait for it has not created a file.
                try await context.limits.spend(1, of: "network.host.\(try parameters.host())")
                let part = PartialFile(
                    target: target, writer: FileWriter(key: context.key, token: context.token), roots: roots,
                    threads: threads)
                defer { part.discard() }
                // The bandwidth limit counts from here.
                let begin = ContinuousClock.now
                let transfer = try DownloadTransfer(
                    self, parameters, credentials, isRedirectable: isRedirectable, context, part)
                let received = try await transfer.run()
                let duration = ContinuousClock.now - begin
                let sha256 = try await verified(part, checks, isInOnePiece: received.resumed == 0)
                try await context.confirmClaim()
                do {
                    try await part.commit(replacing: ifExists == .replace, mark: checks.mark)
                } catch let error as FileError where error.reason == .exists && ifExists == .keep {
                    if let present = try await present(target, .keep, checks) { return present }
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
            try checks.check(size: part.state.offset)
            let sha256 = try await part.digest(.sha256)
            if let algorithm = checks.checksum?.algorithm {
                try await checks.check(digest: algorithm == .sha256 ? sha256 : part.digest(algorithm))
            }
            return sha256
        } catch let failure as JobFailure where failure.kind == .permanent && !isInOnePiece {
            throw JobFailure(
                .transient, code: failure.code, message: "\(failure.message); the next attempt starts again")
        }
    }

    /// The output if the file already exists and no download is needed; nil otherwise.
    private func present(
        _ target: RootedPath, _ ifExists: DownloadParameters.ExistingFile, _ checks: DownloadChecks
    ) async throws -> DownloadOutput? {
        if ifExists == .replace { return nil }
        let found = try await threads.run { [roots] () throws -> (isOurs: Bool, bytes: Int64)? in
            guard try roots.status(target) != nil else { return nil }
            let file = try roots.file(target)
            return (file.hasMark(checks.mark), try file.status().bytes)
        }
        guard let found else { return nil }
        guard ifExists == .keep || found.isOurs else {
            throw FileError(
                .exists, "\(target)", "already exists; delete it, or set 'if_exists' to 'replace' or 'keep'")
        }
        try checks.check(size: found.bytes)
        let sha256 = try await digest(of: target, .sha256)
        if let checksum = checks.checksum { try checks.check(digest: try await digest(of: target, checksum.algorithm)) }
        metrics.downloaded(.kept)
        return DownloadOutput(target, sha256, bytes: found.bytes, status: found.isOurs ? "repeated" : "kept")
    }

    private func digest(of target: RootedPath, _ algorithm: Digest.Algorithm) async throws -> String {
        let file = try await threads.run { [roots] in try FileDigest(try roots.file(target), algorithm) }
        return try await file.read(on: threads).digest
    }
}

/// The checks of a job's file: its size and checksum.
struct DownloadChecks: Sendable {
    let checksum: Checksum?
    private let size: Int64?
    private let bytesMax: Int64
    /// Identifies the file of this job, so that a repeat recognises it.
    let mark: FileMark

    init(_ parameters: DownloadParameters, key: String, bytesMax: Int64) {
        checksum = parameters.checksum.flatMap { Checksum($0) }
        size = parameters.size
        self.bytesMax = bytesMax
        mark = FileMark(key: key, effect: "download \(parameters.url) \(parameters.path)")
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
            transferMilliseconds: duration.milliseconds,
            bytesPerSecond: Int64(Double(received.bytes) / max(duration / .seconds(1), 1e-6)))
        try secrets.remove(&finalURL, as: "final_url", in: &withheld)
        try secrets.remove(&etag, as: "etag", in: &withheld)
        try secrets.remove(&lastModified, as: "last_modified", in: &withheld)
    }
}
