/// A growable buffer of encoded frames that are written to the socket.
///
/// Not thread-safe: one IO thread owns it.
package final class WireBuffer {
    private static let initialCapacity = 64 << 10
    /// A larger buffer is freed once it is empty.
    private static let retainedCapacity = 1 << 20

    /// Holds the fields of the message that is being encoded.
    var pool = FieldPool()
    private var base: UnsafeMutableRawPointer
    private var capacity: Int
    private var start = 0
    private var end = 0

    package init() {
        capacity = Self.initialCapacity
        base = .allocate(byteCount: capacity, alignment: 16)
    }

    deinit { base.deallocate() }

    /// Bytes not yet read.
    package var count: Int { end - start }
    package var isEmpty: Bool { start == end }

    /// The unread bytes. Valid until the buffer changes.
    package var unread: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: base + start, count: count) }

    package func consume(_ bytes: Int) {
        precondition(bytes <= count, "cannot consume more bytes than the buffer has")
        start += bytes
        if start == end { removeAll() }
    }

    package func removeAll() {
        start = 0
        end = 0
        if capacity > Self.retainedCapacity {
            base.deallocate()
            capacity = Self.initialCapacity
            base = .allocate(byteCount: capacity, alignment: 16)
        }
    }

    /// Removes everything that was appended after `count` had this value.
    package func truncate(toCount count: Int) {
        precondition(count <= self.count, "cannot truncate a buffer to more than its length")
        end = start + count
    }

    private func reserve(_ bytes: Int) {
        guard end + bytes > capacity else { return }
        if start > 0, count + bytes <= capacity / 2 {
            base.copyMemory(from: base + start, byteCount: count)
        } else {
            var grown = capacity
            while grown < count + bytes { grown *= 2 }
            let moved = UnsafeMutableRawPointer.allocate(byteCount: grown, alignment: 16)
            moved.copyMemory(from: base + start, byteCount: count)
            base.deallocate()
            base = moved
            capacity = grown
        }
        end = count
        start = 0
    }

    /// - Parameter write: writes at most `bytes` bytes, and returns their number.
    package func append(atMost bytes: Int, _ write: (UnsafeMutableRawBufferPointer) -> Int) {
        reserve(bytes)
        let written = write(UnsafeMutableRawBufferPointer(start: base + end, count: bytes))
        end += written
    }
}
