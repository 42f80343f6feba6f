import Glibc
import Synchronization
import Testing

@testable import DevTools

func makeSocketPair(_ ends: inout [Int32]) -> Bool {
    socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0, &ends) == 0
}
func closeDescriptor(_ descriptor: Int32) { close(descriptor) }

@Suite("DevTools events", .timeLimit(.minutes(30)))
struct EventTests {
    private struct Tick: DevToolsEvent {
        static let method = "Test.tick"
        var number: Int
    }

    /// A browser that sends the test's events before its answer.
    private func withScript(
        _ script: [String], _ body: (DevToolsConnection) async throws -> Void
    ) async throws {
        let answer: @Sendable (FakeBrowser.Command) -> [String] = { script + [#"{"id":\#($0.id),"result":{}}"#] }
        try await FakeBrowser.with(answer) { try await body($1) }
    }

    private static func tick(_ number: Int, session: String? = nil) -> String {
        let of = session.map { #","sessionId":"\#($0)""# } ?? ""
        return #"{"method":"Test.tick","params":{"number":\#(number)}\#(of)}"#
    }

    @Test("Each subscriber gets only the events that it requested, from its own session, in order")
    func subscribers() async throws {
        let script = [
            Self.tick(1), Self.tick(2, session: "A"), #"{"method":"Test.other","params":{}}"#, Self.tick(3),
            Self.tick(4, session: "A"),
        ]
        try await withScript(script) { connection in
            let seen = Mutex<[String: [Int?]]>([:])
            let subscriptions = [
                ("mine", connection.browser, ["Test.tick"]), ("again", connection.browser, ["Test.tick"]),
                ("page", connection.session("A"), ["Test.tick"]),
                ("both", connection.browser, ["Test.tick", "Test.other"]),
            ].map { name, session, methods in
                session.observe(methods) { event in
                    let number = try? event.decode(Tick.self).number
                    seen.withLock { $0[name, default: []].append(number) }
                }
            }
            try await connection.browser.send("Test.sync")
            for subscription in subscriptions { subscription.cancel() }
            let expected: [String: [Int?]] = ["mine": [1, 3], "again": [1, 3], "page": [2, 4], "both": [1, nil, 3]]
            #expect(seen.withLock { $0 } == expected)
        }
    }

    @Test("An observer gets events immediately and in order, until its subscription is released")
    func observers() async throws {
        try await withScript((1...50).map { Self.tick($0) }) { connection in
            let seen = Mutex<[Int]>([])
            var subscription: EventSubscription? = connection.browser.observe(["Test.tick"]) { event in
                let number = try? event.decode(Tick.self).number
                seen.withLock { $0.append(number ?? -1) }
            }
            try await connection.browser.send("Test.sync")
            #expect(seen.withLock { $0 } == Array(1...50))
            #expect(subscription != nil)
            subscription = nil
            try await connection.browser.send("Test.sync")
            #expect(seen.withLock { $0.count } == 50)
        }
    }
}
