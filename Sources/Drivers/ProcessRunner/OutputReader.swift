import Glibc

/// Reads a process's output, on the event loop's thread.
final class OutputReader {
    let descriptor: Int32
    private let bytesMax: Int
    private let observer: OutputObserver?
    /// Whether pieces are passed on one by one, on request.
    private var isStream: Bool
    private(set) var captured = CapturedOutput()
    private(set) var isOpen = true
    /// Waits for the next piece of a stream.
    private var puller: CheckedContinuation<[UInt8]?, Never>?
    /// Whether all processes of the run have ended. An empty pipe is then at its end.
    private var isLast = false
    /// Maximum number of the run's bytes that can still be in the pipe. Anything after them comes from other processes that were
    /// given the pipe, and that may write forever.
    private var left: Int?
    /// Whether the event loop watches it.
    var isWatched = false

    /// Reads per event, so that a process with much output does not delay the others.
    private static let readsMax = 4

    /// - Parameter descriptor: a non-blocking descriptor, which the reader closes.
    init(_ descriptor: Int32, _ plan: OutputPlan, _ observer: OutputObserver?) {
        self.descriptor = descriptor
        switch plan {
        case .capture(let bytesMax): (self.bytesMax, isStream, self.observer) = (bytesMax, false, observer)
        case .stream: (bytesMax, isStream, self.observer) = (0, true, nil)
        }
    }

    /// Whether to read it when there is data.
    var isWanted: Bool { isOpen && (!isStream || puller != nil) }

    func pull(_ puller: CheckedContinuation<[UInt8]?, Never>, _ buffer: UnsafeMutableRawBufferPointer) {
        guard isOpen else { return puller.resume(returning: nil) }
        self.puller = puller
        if isLast { finish(buffer) }
    }

    /// From now on, only counts the output and does not keep it.
    func discard(_ buffer: UnsafeMutableRawBufferPointer) {
        isStream = false
        if isLast { finish(buffer) }
    }

    /// All processes of the run have ended: reads the rest of the pipe, as far as it is wanted.
    func finish(_ buffer: UnsafeMutableRawBufferPointer) {
        isLast = true
        if left == nil { left = Int(fcntl(descriptor, Self.getPipeSize)) }
        while isWanted { read(buffer) }
    }

    /// F_GETPIPE_SZ of Linux.
    private static let getPipeSize: Int32 = 1032

    /// Reads what is available.
    func read(_ buffer: UnsafeMutableRawBufferPointer) {
        for _ in 0..<(isStream ? 1 : Self.readsMax) {
            let count = Glibc.read(descriptor, buffer.baseAddress, buffer.count)
            if count < 0 && errno == EINTR { continue }
            if count < 0 && errno == EAGAIN {
                if isLast { close() }
                return
            }
            // Treat an error as the end; it does not happen in practice.
            guard count > 0 else { return close() }
            take(UnsafeRawBufferPointer(rebasing: buffer[..<count]))
            if let left {
                self.left = left - count
                if left <= count { return close() }
            }
            if count < buffer.count && !isLast { return }
        }
    }

    private func take(_ bytes: UnsafeRawBufferPointer) {
        captured.byteCount += bytes.count
        if let puller {
            self.puller = nil
            return puller.resume(returning: Array(bytes))
        }
        observer?(bytes)
        let room = bytesMax - captured.bytes.count
        if room > 0 { captured.bytes += bytes.prefix(room) }
    }

    func close() {
        guard isOpen else { return }
        isOpen = false
        Glibc.close(descriptor)
        puller?.resume(returning: nil)
        puller = nil
    }
}
