import Glibc

/// Splits a stream of bytes into messages, each ended by NUL.
struct MessageFrames {
    enum Frame: Equatable {
        case message([UInt8])
        /// A message that was too large, with its beginning.
        case tooLarge([UInt8])
    }

    /// How much to keep of a message that is too large: enough to find the id of its command.
    private static let beginningBytes = 64

    private let bytesMax: Int
    private var partial: [UInt8] = []
    /// Whether the rest of the current message is skipped.
    private var isSkipping = false

    init(bytesMax: Int) { self.bytesMax = bytesMax }

    /// Adds received bytes, and returns the messages that are now complete.
    mutating func take(_ piece: UnsafeRawBufferPointer) -> [Frame] {
        var frames: [Frame] = []
        var rest = piece
        while !rest.isEmpty {
            guard let base = rest.baseAddress, let end = memchr(base, 0, rest.count) else {
                append(rest)
                break
            }
            let count = base.distance(to: UnsafeRawPointer(end))
            append(UnsafeRawBufferPointer(rebasing: rest[..<count]))
            frames.append(isSkipping ? .tooLarge(partial) : .message(partial))
            partial = []
            isSkipping = false
            rest = UnsafeRawBufferPointer(rebasing: rest[(count + 1)...])
        }
        return frames
    }

    private mutating func append(_ bytes: UnsafeRawBufferPointer) {
        if isSkipping { return }
        if partial.count + bytes.count > bytesMax {
            partial = Array((partial.prefix(Self.beginningBytes) + bytes.prefix(Self.beginningBytes)))
            isSkipping = true
        } else {
            partial += bytes
        }
    }
}
