internal import CCurl

/// Decompresses a gzip body (RFC 1952) or deflate body (RFC 1950, or RFC 1951 as some servers send it).
///
/// libcurl could do it, but it does not report whether the compressed data was complete. A truncated body would look complete.
final class ContentDecoder {
    /// At a fixed address, because zlib keeps a pointer to it.
    private let stream = UnsafeMutablePointer<z_stream>.allocate(capacity: 1)
    private let isGzip: Bool
    private var isOpen = false
    /// The first byte, if only one has arrived. Two are needed to distinguish the two kinds of deflate.
    private var start: [UInt8] = []
    private var hasEnded = false
    /// How many bytes of the last input were processed when `take` returned false; nil if all were.
    private var unpacked: Int?

    /// Size of the output buffer.
    private static let pieceBytes = 16 << 10

    init(isGzip: Bool) {
        self.isGzip = isGzip
        stream.initialize(to: z_stream())
    }

    deinit {
        if isOpen { inflateEnd(stream) }
        stream.deallocate()
    }

    /// Whether the compressed data is complete. An empty body counts as complete.
    var isComplete: Bool { hasEnded || (!isOpen && start.isEmpty) }

    /// Whether the last input must be passed again, because it was not fully processed.
    var needsInputAgain: Bool { unpacked != nil }

    /// - Parameter take: called with each decompressed piece until it returns false.
    /// - Returns: the error in the compressed data, or nil.
    func decode(_ bytes: UnsafeRawBufferPointer, take: (UnsafeRawBufferPointer) -> Bool) -> String? {
        if !isOpen {
            let head = start + bytes.prefix(2)
            guard head.count >= 2 else {
                start = head
                return nil
            }
            let isZlib = head[0] & 0x0F == 8 && (Int(head[0]) << 8 | Int(head[1])) % 31 == 0
            // zlib's notation: 15 is the largest window, plus 16 for gzip, negative for data without a header.
            let windowBits: Int32 = isGzip ? 15 + 16 : isZlib ? 15 : -15
            guard inflateInit2_(stream, windowBits, ZLIB_VERSION, Int32(MemoryLayout<z_stream>.size)) == Z_OK else {
                return "out of memory"
            }
            isOpen = true
            // A single byte produces no output yet.
            if let flaw = start.withUnsafeBytes({ unpack($0, take) }) { return flaw }
        }
        let done = unpacked ?? 0
        unpacked = nil
        let flaw = unpack(UnsafeRawBufferPointer(rebasing: bytes[done...]), take)
        if let left = unpacked { unpacked = bytes.count - left }
        return flaw
    }

    /// Sets `unpacked` to the number of remaining bytes if `take` returns false.
    private func unpack(_ bytes: UnsafeRawBufferPointer, _ take: (UnsafeRawBufferPointer) -> Bool) -> String? {
        guard let first = bytes.baseAddress else { return nil }
        // zlib only reads from it.
        stream.pointee.next_in = UnsafeMutablePointer(mutating: first.assumingMemoryBound(to: UInt8.self))
        stream.pointee.avail_in = UInt32(bytes.count)
        return withUnsafeTemporaryAllocation(byteCount: Self.pieceBytes, alignment: 16) { room in
            while true {
                if hasEnded {
                    if stream.pointee.avail_in == 0 { return nil }
                    // A gzip file can have several members.
                    guard isGzip, inflateReset(stream) == Z_OK else { return "there is data after its end" }
                    hasEnded = false
                }
                stream.pointee.next_out = room.baseAddress?.assumingMemoryBound(to: UInt8.self)
                stream.pointee.avail_out = UInt32(room.count)
                let code = inflate(stream, Z_NO_FLUSH)
                let count = room.count - Int(stream.pointee.avail_out)
                if code == Z_STREAM_END { hasEnded = true }
                if count > 0, !take(UnsafeRawBufferPointer(rebasing: room[..<count])) {
                    unpacked = Int(stream.pointee.avail_in)
                    return nil
                }
                switch code {
                case Z_OK, Z_STREAM_END: break
                // All input has been processed.
                case Z_BUF_ERROR: return nil
                default: return stream.pointee.msg.map { String(cString: $0) } ?? "zlib error \(code)"
                }
            }
        }
    }
}
