import CurlClient
import FleetModel
import RootedFiles
import Synchronization

/// Receives a response piece by piece. It keeps small bodies in memory and writes large ones to a file. If the status is not
/// expected, it only keeps the start of the body, for the error message.
///
/// ```
///  prepare: creates the file, if the body always goes to a file
///  head ──expected──▶ in memory ──above the limit──▶ in a file ──▶ finish
///    │                                 └─ no file possible: TooLarge
///    ├─ not expected ──▶ keep the first bytes for the message ──above 256 KiB──▶ StopReading
///    └─ redirect to follow ──▶ discard the body ────────────────above 256 KiB──▶ StopReading
/// ```
///
/// Use it from one task, and await each call.
final class ResponseBody: Sendable {
    /// The received body.
    enum Content: Sendable {
        case inline([UInt8])
        case file(FileReference)
    }

    /// The body is larger than the limit.
    struct TooLarge: Error { let bytesMax: Int }
    /// The rest of the body is not needed.
    struct StopReading: Error {}

    /// The file for large bodies.
    struct FileTarget: Sendable {
        /// Opens the file. The parameter is how much disk space to reserve.
        let open: @Sendable (Int64) async throws -> FileSink
        let bytesMax: Int
        /// Whether small bodies go there too.
        let isForAll: Bool
    }

    private struct State {
        var head: CurlHead?
        var isExpected = false
        var next: RedirectChain?
        var kept: [UInt8] = []
        var bytes = 0
        var sink: FileSink?
    }

    private let state = Mutex(State())
    private let trail: RedirectChain
    private let expects: @Sendable (Int) -> Bool
    private let hasBody: Bool
    private let inlineBytesMax: Int
    private let fileTarget: FileTarget?

    /// How many bytes of an unexpected response to keep for the error message.
    private static let excerptBytes = 1_024
    /// How many bytes of such a response to read, so that its connection can be reused.
    static let unexpectedBytesMax = 256 << 10

    /// - Parameters:
    ///   - trail: the redirects so far, and the current hop.
    ///   - hasBody: whether the response to this method has a body; false for HEAD.
    ///   - expects: whether a status means success.
    init(
        trail: RedirectChain, hasBody: Bool, inlineBytesMax: Int, fileTarget: FileTarget?,
        expects: @escaping @Sendable (Int) -> Bool
    ) {
        self.trail = trail
        self.hasBody = hasBody
        self.expects = expects
        self.inlineBytesMax = inlineBytesMax
        self.fileTarget = fileTarget
    }

    /// Nil until it has arrived.
    var head: CurlHead? { state.withLock { $0.head } }
    var isExpected: Bool { state.withLock { $0.isExpected } }
    /// The next hop, if the response is a redirect to follow.
    var next: RedirectChain? { state.withLock { $0.next } }
    /// The start of the body, if the status was not expected.
    var excerpt: [UInt8] { state.withLock { Array($0.kept.prefix(Self.excerptBytes)) } }

    /// If the body always goes to a file, creates it and reserves disk space. So a full disk or a missing permission is detected
    /// before the request is sent.
    func prepare() async throws {
        guard let fileTarget, fileTarget.isForAll else { return }
        let sink = try await fileTarget.open(ResultFiles.reservedBytes)
        state.withLock { $0.sink = sink }
    }

    func begin(_ head: CurlHead) async throws {
        let next = try trail.next(after: head)
        let isExpected = next == nil && expects(head.status)
        let sink = state.withLock { state in
            state.head = head
            state.isExpected = isExpected
            state.next = next
            return state.sink
        }
        // Fail early if the announced length is too large. A compressed body can be longer than announced.
        guard isExpected, hasBody, let announced = head.header("content-length").flatMap({ Int($0) }) else { return }
        if announced > bytesMax { throw TooLarge(bytesMax: bytesMax) }
        try await sink?.reserve(Int64(announced))
    }

    private var bytesMax: Int { fileTarget?.bytesMax ?? inlineBytesMax }

    func take(_ piece: [UInt8]) async throws {
        if piece.isEmpty { return }
        enum Next {
            case nothing
            case write(FileSink, [UInt8])
            case open
        }
        let next: Next = try state.withLock { state in
            state.bytes += piece.count
            guard state.isExpected else {
                if state.kept.count < Self.excerptBytes { state.kept += piece.prefix(Self.excerptBytes) }
                if state.bytes > Self.unexpectedBytesMax { throw StopReading() }
                return .nothing
            }
            guard state.bytes <= bytesMax else { throw TooLarge(bytesMax: bytesMax) }
            if let sink = state.sink { return .write(sink, piece) }
            state.kept += piece
            return state.kept.count > inlineBytesMax ? .open : .nothing
        }
        switch next {
        case .nothing: break
        case .write(let sink, let piece): try await sink.write(piece)
        case .open: try await moveToFile()
        }
    }

    private func moveToFile() async throws {
        guard let fileTarget else { throw TooLarge(bytesMax: inlineBytesMax) }
        let sink = try await fileTarget.open(0)
        let kept = state.withLock { state in
            state.sink = sink
            defer { state.kept = [] }
            return state.kept
        }
        if !kept.isEmpty { try await sink.write(kept) }
    }

    /// Call this when the whole body has been received.
    ///
    /// - Parameter confirm: called right before the file is renamed to its final name.
    func finish(confirm: () async throws -> Void) async throws -> Content {
        let (sink, kept) = state.withLock { ($0.sink, $0.kept) }
        guard let sink else { return .inline(kept) }
        return .file(try await sink.finish(confirm: confirm))
    }

    /// Deletes the unfinished file, if there is one.
    func abandon() async { await state.withLock { $0.sink }?.abandon() }
}
