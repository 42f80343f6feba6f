internal import Synchronization
internal import SystemThreads

/// A request body that is produced while it is sent, so that its size does not matter for memory.
package struct CurlUpload: Sendable {
    /// Takes the next piece of a body, and waits until there is room for it.
    package typealias Send = @Sendable ([UInt8]) async throws -> Void

    package let length: Int64
    /// Passes the whole body to its argument, piece by piece. It is called for each request, and must give the same bytes each time.
    /// If it throws, even after its last piece, the server does not get a complete request.
    package let produce: @Sendable (_ send: @escaping Send) async throws -> Void

    package init(length: Int64, produce: @escaping @Sendable (_ send: @escaping Send) async throws -> Void) {
        self.length = length
        self.produce = produce
    }

    /// A body up to this size is read before the request, which can then use a pooled connection.
    static let bufferedBytesMax: Int64 = 64 << 10

    /// The whole body.
    func buffered() async throws -> [UInt8] {
        let body = Mutex<[UInt8]>([])
        try await produce { [length] piece in
            try body.withLock { body in
                guard body.count + piece.count <= length else { throw Self.wrongLength(length) }
                body += piece
            }
        }
        let bytes = body.withLock { $0 }
        guard bytes.count == length else { throw Self.wrongLength(length) }
        return bytes
    }

    static func wrongLength(_ length: Int64) -> CurlError {
        CurlError(.badRequest, "the body of the request does not have the announced \(length) bytes")
    }
}

/// Passes the body of one request from the task that produces it to the client's thread.
///
/// ```
///  task                                              thread
///  ────                                              ──────
///  send(piece) ──▶ piece ──────────────────────────▶ take(into:), until the piece is used up
///     │ waits while the previous piece is in use        │ no piece: nil, and libcurl pauses
///     └─ libcurl was paused: resume() wakes the thread
/// ```
///
/// The last piece is held back until the producer has ended without an error.
final class UploadStream: Sendable {
    private struct State {
        var piece: [UInt8] = []
        var position = 0
        /// The bytes of all pieces so far.
        var accepted: Int64 = 0
        var isComplete = false
        var isPaused = false
        /// Set when the piece is used up, if the producer waits for that.
        var room: OneShot<Void>?
        var failure: (any Error)?
    }

    private let upload: CurlUpload
    private let state = Mutex(State())
    /// Asks the thread to continue a paused transfer.
    private let resume: @Sendable () -> Void

    init(_ upload: CurlUpload, resume: @escaping @Sendable () -> Void) {
        self.upload = upload
        self.resume = resume
    }

    var length: Int64 { upload.length }
    /// The error of the producer.
    var failure: (any Error)? { state.withLock { $0.failure } }

    // MARK: For the task

    /// Produces the body.
    ///
    /// - Returns: false if that failed, so that the transfer must be cancelled.
    func feed() async -> Bool {
        do {
            try await upload.produce { [self] in try await send($0) }
            guard state.withLock({ $0.accepted }) == length else { throw CurlUpload.wrongLength(length) }
            offer { $0.isComplete = true }
            return true
        } catch {
            // After a cancellation the transfer has its own result.
            if !Task.isCancelled { state.withLock { $0.failure = error } }
            return false
        }
    }

    private func send(_ piece: [UInt8]) async throws {
        if piece.isEmpty { return }
        try Task.checkCancellation()
        let room = try state.withLock { state -> OneShot<Void>? in
            guard state.accepted + Int64(piece.count) <= length else { throw CurlUpload.wrongLength(length) }
            if state.position < state.piece.count { state.room = OneShot() }
            return state.room
        }
        if let room, await room.wait() == nil { throw CancellationError() }
        offer { state in
            (state.piece, state.position) = (piece, 0)
            state.accepted += Int64(piece.count)
        }
    }

    private func offer(_ change: @Sendable (inout State) -> Void) {
        let wasPaused = state.withLock { state in
            change(&state)
            return exchange(&state.isPaused, with: false)
        }
        if wasPaused { resume() }
    }

    // MARK: For the thread

    /// Copies the next bytes.
    ///
    /// - Returns: their number, which is 0 at the end. Nil if the transfer must be paused until ``resume`` is called.
    func take(into target: UnsafeMutableRawBufferPointer) -> Int? {
        let (bytes, room) = state.withLock { state -> (ArraySlice<UInt8>?, OneShot<Void>?) in
            let count = min(target.count, state.piece.count - state.position)
            guard state.isComplete || (count > 0 && state.accepted < length) else {
                state.isPaused = true
                return (nil, nil)
            }
            let bytes = state.piece[state.position..<state.position + count]
            state.position += count
            return (bytes, state.position == state.piece.count ? state.room.take() : nil)
        }
        bytes?.withUnsafeBytes { target.copyMemory(from: $0) }
        room?.set(())
        return bytes?.count
    }
}
