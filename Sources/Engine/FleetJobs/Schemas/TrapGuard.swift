import Synchronization

#if canImport(Darwin)
import Darwin
#else
import Glibc
#endif

/// Runs code that may trap, and lets the process go on if it does.
///
/// The inference of a schema gives made-up data to a user's `init(from:)`. Code such as `UUID(uuidString: text)!` is correct for all real
/// payloads, but traps on that data. No choice of data avoids this: a `precondition` can refuse any value, and `try!` any error.
///
/// So the code runs on a thread of its own, and a trap ends only that thread. Its memory is not freed. The signal handlers exist only
/// while such a thread runs, and a trap in any other thread ends the process as usual.
///
/// No `defer` of the code runs. So a lock that it holds stays locked, and Dispatch ends the process if the thread is inside a queue.
/// Nothing can repair that from outside. A child process could, but a process with several threads cannot safely run Swift after `fork`.
enum TrapGuard {
    private static let signals = [SIGILL, SIGTRAP, SIGABRT]
    private static let stackBytes = 8 << 20
    /// How many threads run.
    private static let users = Mutex(0)
    /// The handlers of the program, by the number of the signal. Written only by the first user, before it sets its own.
    nonisolated(unsafe) private static let saved = UnsafeMutablePointer<sigaction>.allocate(capacity: 32)
    /// It has a value only in our threads.
    private static let mark: pthread_key_t = {
        var key = pthread_key_t()
        pthread_key_create(&key, nil)
        return key
    }()

    private final class Work {
        let body: () -> Void
        var hasReturned = false

        init(_ body: @escaping () -> Void) { self.body = body }
    }

    /// Waits for the body. Returns false if it has trapped, or if the system has no thread for it.
    static func run(_ body: @escaping () -> Void) -> Bool {
        setHandlers()
        defer { restoreHandlers() }
        var attributes = pthread_attr_t()
        pthread_attr_init(&attributes)
        defer { pthread_attr_destroy(&attributes) }
        pthread_attr_setstacksize(&attributes, stackBytes)
        #if canImport(Darwin)
        // swift-format-ignore: NeverUseImplicitlyUnwrappedOptionals
        var thread: pthread_t! = nil
        #else
        var thread: pthread_t = 0
        #endif
        let work = Work(body)
        let status = pthread_create(
            &thread, &attributes, { TrapGuard.perform($0) }, Unmanaged.passUnretained(work).toOpaque())
        if status == 0 { pthread_join(thread, nil) }
        return withExtendedLifetime(work) { work.hasReturned }
    }

    /// Writes a line to standard error, where Swift has reported the trap.
    static func explain(_ text: String) {
        let line = Array("\(text)\n".utf8)
        _ = write(STDERR_FILENO, line, line.count)
    }

    private static func perform(_ pointer: UnsafeMutableRawPointer?) -> UnsafeMutableRawPointer? {
        guard let pointer else { return nil }
        pthread_setspecific(mark, pointer)
        let work = Unmanaged<Work>.fromOpaque(pointer).takeUnretainedValue()
        work.body()
        work.hasReturned = true
        return nil
    }

    private static func setHandlers() {
        // A signal handler must not be the first to use it.
        _ = mark
        users.withLock { users in
            users += 1
            guard users == 1 else { return }
            for number in signals {
                sigaction(number, nil, saved + Int(number))
                signal(number) { TrapGuard.handle($0) }
            }
        }
    }

    private static func restoreHandlers() {
        users.withLock { users in
            users -= 1
            guard users == 0 else { return }
            for number in signals { sigaction(number, saved + Int(number), nil) }
        }
    }

    private static func handle(_ number: Int32) {
        if pthread_getspecific(mark) != nil {
            // Written here, because the process may not survive the end of the thread.
            let line: StaticString = "An init(from:) has trapped on the made-up data of JSONSchema.inferred(from:).\n"
            _ = write(STDERR_FILENO, line.utf8Start, line.utf8CodeUnitCount)
            pthread_exit(nil)
        }
        // The other thread repeats its instruction, and then reaches the handler of the program.
        sigaction(number, saved + Int(number), nil)
    }
}
