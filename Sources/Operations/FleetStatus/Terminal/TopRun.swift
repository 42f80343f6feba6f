import AMQPClient
import Dispatch
import Foundation
import PostgresClient
import UnixSignals

/// `gaia top`, from its start to its end.
package struct TopRun: Sendable {
    private enum Event: Sendable {
        case ledger(Result<LedgerSnapshot, WatchFault>)
        case broker(Result<BrokerSnapshot, WatchFault>)
        case keys([TopKey])
        /// The terminal was closed.
        case hangUp
        case signal(UnixSignal)
        /// Redraws once a second, because the displayed ages grow even without new data.
        case tick
    }

    private let amqp: AMQPConfiguration
    private let database: PostgresConfiguration
    private let management: ManagementAddress?
    /// Subsystems that are always shown.
    private let known: [String]
    private let parts: StatusParts
    private let interval: Duration

    package init(
        amqp: AMQPConfiguration, database: PostgresConfiguration, management: ManagementAddress?, known: [String],
        parts: StatusParts, interval: Duration
    ) {
        (self.amqp, self.database, self.management) = (amqp, database, management)
        (self.known, self.parts, self.interval) = (known, parts, interval)
    }

    private static let start = ContinuousClock.now
    private static var now: Double { (.now - start) / .seconds(1) }

    private var seconds: Double { interval / .seconds(1) }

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
            var (snapshot, history, state) = (FleetSnapshot(known: known, startedAt: Self.now), History(), TopState())
            var page: Page?
            for await event in events {
                switch event {
                case .keys(let keys):
                    for key in keys where !state.press(key, on: page) { return }
                case .signal(.sigwinch), .signal(.sigcont): screen.forget()
                case .signal, .hangUp: return
                case .ledger, .broker, .tick: Self.note(event, &snapshot, &history)
                }
                let frame = FleetFrame(snapshot, history, now: Self.now, interval: seconds)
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
            var (snapshot, history) = (FleetSnapshot(known: known, startedAt: Self.now), History())
            var count = 0
            for await event in events {
                Self.note(event, &snapshot, &history)
                if case .ledger(.success) = event { count += 1 }
                let hasFailed = snapshot.ledger.fault != nil || snapshot.broker.fault != nil
                let isDone = count >= Self.snapshotsForOnce && snapshot.broker.seenAt != nil
                guard isDone || hasFailed || Self.now - snapshot.startedAt > 10 + 3 * seconds else { continue }
                break
            }
            let frame = FleetFrame(snapshot, history, now: Self.now, interval: seconds)
            let rows = 24 + frame.workers.count + frame.subsystems.count + 4 * frame.alarms.count
            let page = Page(frame, TopState(), Page.Size(columns: columns, rows: rows), clock: Self.clock)
            // Leave out the footer, which lists keys.
            var lines = page.lines.dropLast().map(\.text).map { String($0.reversed().drop { $0 == " " }.reversed()) }
            while lines.last == "" { lines.removeLast() }
            let isComplete = snapshot.ledger.seenAt != nil && snapshot.broker.seenAt != nil
            return (lines.joined(separator: "\n"), isComplete)
        }
    }

    private static func note(_ event: Event, _ snapshot: inout FleetSnapshot, _ history: inout History) {
        switch event {
        case .ledger(let answer):
            snapshot.ledger.note(answer, at: now)
            if case .success(let content) = answer { history.add(content, at: now) }
        case .broker(let answer): snapshot.broker.note(answer, at: now)
        case .keys, .hangUp, .signal, .tick: break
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
        let tasks =
            watching(tell) + [
                Task { for await signal in signals { tell.yield(.signal(signal)) } }
            ]
        let value = await body(events)
        for task in tasks { task.cancel() }
        keyboard?.close()
        return value
    }

    /// The tasks that poll both servers. Nobody waits for their end: a server that hangs must not delay the exit, and they have
    /// nothing to clean up.
    private func watching(_ tell: AsyncStream<Event>.Continuation) -> [Task<Void, Never>] {
        let broker = BrokerWatch(
            amqp, management.map { ManagementStats.Client($0, virtualHost: amqp.virtualHost) }, subsystems: known,
            interval: interval)
        let ledger = LedgerWatch(database: database, interval: interval, parts: parts)
        return [
            Task {
                await ledger.run { snapshot in
                    if case .success(let content) = snapshot {
                        broker.add(content.subsystems)
                    }
                    tell.yield(.ledger(snapshot))
                }
            },
            Task { await broker.run { tell.yield(.broker($0)) } },
            Task {
                while !Task.isCancelled {
                    // Cancellation also ends the sleep, and then the loop.
                    try? await Task.sleep(for: .seconds(1))
                    tell.yield(.tick)
                }
            },
        ]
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
