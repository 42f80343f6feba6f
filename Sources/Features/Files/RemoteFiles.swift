import CurlClient
import FleetConfiguration
import FleetModel
import GAIAFleetClient
import RootedFiles
import Roots
import Synchronization

/// Gets and puts files through `gaia web`.
struct RemoteFiles {
    let web: WebConnection

    /// Continues after a broken connection, as long as each try gets further.
    func get(_ path: RootedPath, into target: LocalTarget, progress: TransferProgress) async throws {
        // From the first answer.
        let file = Mutex<(tag: String, bytes: Int64)?>(nil)
        @Sendable func receive(_ piece: CurlPiece) throws {
            switch piece {
            case .head(let head):
                guard let tag = head.header("ETag"), let length = head.header("Content-Length").flatMap({ Int64($0) }),
                    head.status == (target.bytes == 0 ? 200 : 206)
                else {
                    throw ProcessFailure(
                        .unavailable, "a proxy has changed the answer of gaia web; let it pass on all headers")
                }
                file.withLock { $0 = (tag, target.bytes + length) }
            case .bytes(let bytes):
                try target.append(bytes)
                progress.show(target.bytes, of: file.withLock { $0?.bytes })
            }
        }
        while target.bytes != file.withLock({ $0?.bytes }) {
            let before = target.bytes
            var request = CurlRequest(
                url: FileAPI.address(of: path), timeout: CurlRequest.maxTimeout, idleTimeout: web.timeout,
                maxResponseBytes: .max, acceptEncoding: false)
            if before > 0, let tag = file.withLock({ $0?.tag }) {
                request.headers = [("Range", "bytes=\(before)-"), ("If-Match", tag)]
            }
            try await repeating(isStarted: before > 0) {
                do { try await web.stream(request) { try receive($0) } } catch is CurlError where target.bytes > before
                {}
            }
        }
    }

    func put(_ given: LocalSource, at path: RootedPath, isNew: Bool, progress: TransferProgress) async throws
        -> FileReference
    {
        let source = try await given.repeatable()
        let length = source.bytes ?? 0
        // The server gives up on a client that sends less than about 10 kB a second.
        var request = CurlRequest(
            method: "PUT", url: FileAPI.address(of: path), headers: isNew ? [("If-None-Match", "*")] : [],
            timeout: min(web.timeout + .seconds(length / 10_000), CurlRequest.maxTimeout))
        request.upload = CurlUpload(length: length) { send in
            var total: Int64 = 0
            try await source.read { piece in
                try await send(piece)
                total += Int64(piece.count)
                progress.show(total, of: length)
            }
        }
        return try await repeating(isStarted: false, onlyRefusals: isNew) {
            let answer = Mutex<[UInt8]>([])
            try await web.stream(request) { if case .bytes(let bytes) = $0 { answer.withLock { $0 += bytes } } }
            return try PayloadCoding.decode(FileReference.self, from: answer.withLock { $0 })
        }
    }

    /// Repeats a request after an error that can pass. The patience counts from the first error, because a try can take hours.
    ///
    /// - Parameters:
    ///   - isStarted: whether the server has answered before. If not, a wrong address is reported at once.
    ///   - onlyRefusals: for a request that must not be repeated if it may have had its effect.
    private func repeating<Value>(isStarted: Bool, onlyRefusals: Bool = false, _ body: () async throws -> Value)
        async throws -> Value
    {
        var isStarted = isStarted
        func isHopeless(_ error: any Error) -> Bool {
            if let failure = error as? WebConnection.Failure {
                return !failure.isTemporary || onlyRefusals && failure.problem == nil
            }
            guard let error = error as? CurlError, !onlyRefusals else { return true }
            return !(isStarted ? error.isTransient : [.interrupted, .badAnswer].contains(error.kind))
        }
        do { return try await body() } catch { if isHopeless(error) { throw error } }
        isStarted = true
        return try await RetryLoop(initial: .milliseconds(200), limit: web.patience)(isHopeless: isHopeless, body)
    }
}
