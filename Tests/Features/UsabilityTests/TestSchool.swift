import AllFeatures
import FleetHost
import FleetModel
import FleetStore
import FleetTestKit
import Foundation
import PostgresClient
import Testing

@testable import UsabilityFeature

/// A database with the class 7b and its teacher kim.
struct TestSchool {
    enum Storage: Sendable {
        case partitions, hypertable

        /// A superuser's URL of a server with TimescaleDB. Debian 12 has no package of it.
        static let timescaleURL = ProcessInfo.processInfo.environment["GAIA_TEST_TIMESCALE_URL"]
        static let available: [Storage] = timescaleURL == nil ? [.partitions] : [.partitions, .hypertable]
    }

    let store: UsabilityStore

    static func use(_ storage: Storage = .partitions, _ body: (TestSchool) async throws -> Void) async throws {
        func open(_ url: String) async throws {
            try await withPool(FleetStore.keyed(try PostgresConfiguration(url: url).patient)) { pool in
                if storage == .hypertable {
                    try await pool.script("create extension if not exists timescaledb")
                    try await FleetStore(pool: pool).migrate(Features.standard.schemas)
                    try await pool.installFixtures()
                }
                let school = TestSchool(store: UsabilityStore(pool: pool))
                try await school.store.setClass("7b", teacher: "kim")
                try await body(school)
            }
        }
        guard storage == .hypertable, let url = Storage.timescaleURL, let slash = url.lastIndex(of: "/") else {
            return try await TestStack.shared().withDatabase { try await open($0) }
        }
        let name = TestStack.newName()
        try await withPool(try PostgresConfiguration(url: url).patient) { server in
            try await server.script("create database \(name) template template0")
            await #expect(throws: Never.self) { try await open(url[...slash] + name) }
            try await server.script("drop database \(name) with (force)")
        }
    }

    /// Events with different answers, a millisecond apart.
    func events(
        _ kind: LearnerEvent.Kind, _ learner: String, times: Int = 1, ago seconds: Int64 = 0, in classID: String = "7b"
    )
        -> [LearnerEvent]
    {
        let start = WallClock.milliseconds - seconds * 1_000
        return (0..<times).map { index in
            var event = LearnerEvent(
                kind, id: UUID().uuidString, at: Date(milliseconds: start + Int64(index)), classID: classID,
                learner: learner,
                lesson: "fractions", item: "5")
            event.answer = "\(index)"
            return event
        }
    }

    @discardableResult
    func record(_ events: [LearnerEvent]) async throws -> RecordOutput {
        try await store.record(RecordParameters(app: "test", events: events))
    }

    /// The rows of a query, each as in "ada,open".
    @discardableResult
    func rows(_ query: String) async throws -> [String] {
        let sql = "with q as (\(query)) select translate(q::text, '()\"', '') from q"
        return try await store.pool.execute(PostgresStatement(name: "test", sql: sql)).map { try $0.get(0) }
    }

    func run(_ sql: String) async throws { try await store.pool.script(sql) }

    func alerts() async throws -> [String] {
        try await rows("select learner, state from usability.alert order by learner, id")
    }

    /// Answers the learner's latest alert.
    @discardableResult
    func answer(_ learner: String, _ answer: String) async throws -> Bool {
        try await rows(
            "select usability.answer_alert(max(id), '\(answer)', 'kim', 'drew it') from usability.alert where learner = '\(learner)'"
        ) == ["t"]
    }

    func tick() async throws {
        try await run("select fixture.set_time('usability ticked', 'epoch'); select usability.tick()")
    }
}
