import Dispatch
import Foundation
import UnixSignals

/// `gaia top`, from its start to its end.
package struct TopRun: Sendable {
    private enum Event: Sendable {
        case keys([TopKey])
        /// The terminal was closed.
        case hangUp
        case signal(UnixSignal)
        /// The watch has news, or a second has passed: the displayed ages grow even without new data.
        case change
    }

    private let watch: StatusWatch

    package init(_ watch: StatusWatch) { self.watch = watch }

    private var seconds: Double { watch.interval / .seconds(1) }

    private var frame: FleetFrame {
        let (snapshot, history) = watch.current
        return FleetFrame(snapshot, history, now: watch.now, interval: seconds)
    }

    private static var clock: String {
        let parts = Calendar.current.dateComponents([.hour, .minute, .second], from: Date())
        return [parts.hour, parts.minute, parts.second].map { String(format: "%02d", $0 ?? 0) }.joined(separator: ":")
    }

    /// Draws until the user quits or a signal arrives, then restores the terminal.
    ///
    /// - Throws: ``Screen/TerminalError``.
    package func draw() async throws {
        let screen = try Screen(environment: ProcessInfo.processInfo.environment)
        defer { screen.close() }
        await withEvents(hasKeys: true) { events in
            var state = TopState()
            var page: Page?
            for await event in events {
                switch event {
                case .keys(let keys):
                    for key in keys where !state.press(key, on: page) { return }
                case .signal(.sigwinch), .signal(.sigcont): screen.forget()
                case .signal, .hangUp: return
                case .change: break
                }
                let next = Page(frame, state, Screen.size, clock: Self.clock)
                screen.draw(next)
                page = next
            }
        }
    }

    /// The number of snapshots of the ledger that `--once` waits for. Rates need at least two.
    private static let snapshotsForOnce = 3

    /// Returns one frame as plain text. Waits until there are rates, or until a server fails to answer.
    ///
    /// - Returns: the text, and whether both servers have answered.
    package func once(columns: Int) async -> (text: String, isComplete: Bool) {
        await withEvents(hasKeys: false) { events in
            var snapshotTimes: Set<Double> = []
            for await _ in events {
                let snapshot = watch.current.snapshot
                if let time = snapshot.ledger.seenAt { snapshotTimes.insert(time) }
                let hasFailed = snapshot.ledger.fault != nil || snapshot.broker.fault != nil
                let isDone = snapshotTimes.count >= Self.snapshotsForOnce && snapshot.broker.seenAt != nil
                if isDone || hasFailed || watch.now > 10 + 3 * seconds { break }
            }
            let frame = self.frame
            let rows = 24 + frame.workers.count + frame.subsystems.count + 4 * frame.alarms.count
            let page = Page(frame, TopState(), Page.Size(columns: columns, rows: rows), clock: Self.clock)
            // Leave out the footer, which lists keys.
            var lines = page.lines.dropLast().map(\.text).map { String($0.reversed().drop { $0 == " " }.reversed()) }
            while lines.last == "" { lines.removeLast() }
            return (lines.joined(separator: "\n"), frame.isComplete)
        }
    }

    // MARK: Events

    /// The maximum number of buffered events. If drawing takes long, only the latest ones matter.
    private static let eventsMax = 256

    private func withEvents<Value: Sendable>(
        hasKeys: Bool, _ body: (AsyncStream<Event>) async -> Value
    ) async -> Value {
        let (events, tell) = AsyncStream.makeStream(of: Event.self, bufferingPolicy: .bufferingNewest(Self.eventsMax))
        let signals = await UnixSignalsSequence(trapping: .sigterm, .sigint, .sighup, .sigwinch, .sigcont)
        let keyboard = hasKeys ? Keyboard { tell.yield($0.map { .keys($0) } ?? .hangUp) } : nil
        // Nobody waits for their end: a server that hangs must not delay the exit, and they have nothing to clean up.
        let tasks: [Task<Void, Never>] = [
            Task { await watch.run() },
            Task { for await _ in watch.changes { tell.yield(.change) } },
            Task { while (try? await Task.sleep(for: .seconds(1))) != nil { tell.yield(.change) } },
            Task { for await signal in signals { tell.yield(.signal(signal)) } },
        ]
        let value = await body(events)
        for task in tasks { task.cancel() }
        keyboard?.close()
        return value
    }
}

/// Reads keys from the terminal.
private final class Keyboard: Sendable {
    /// Safe, although the compiler cannot know it: a dispatch source can be cancelled from any thread.
    private nonisolated(unsafe) let source: any DispatchSourceRead

    /// - Parameter tell: receives the keys, and nil when the terminal was closed.
    init(_ tell: @escaping @Sendable ([TopKey]?) -> Void) {
        let source = DispatchSource.makeReadSource(
            fileDescriptor: STDIN_FILENO, queue: DispatchQueue(label: "gaia top keys"))
        source.setEventHandler {
            var bytes = [UInt8](repeating: 0, count: 64)
            let count = read(STDIN_FILENO, &bytes, bytes.count)
            if count > 0 {
                tell(TopKey.read(Array(bytes[..<count])))
            } else if count == 0 || errno != EINTR && errno != EAGAIN {
                source.cancel()
                tell(nil)
            }
        }
        source.activate()
        self.source = source
    }

    func close() { source.cancel() }
}
