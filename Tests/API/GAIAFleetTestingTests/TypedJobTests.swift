import FleetModel
import Foundation
import GAIAFleetTesting
import Synchronization
import Testing

private struct Mail: JobParameters {
    static let type: JobType = "test.mail.v1"
    static let sent = JobSignal<Void>("sent")
}

private struct Parcel: JobParameters {
    typealias Output = Int
    static let type: JobType = "test.parcel.v1"
    static let weighed = JobSignal<Int>("weighed")
}

@Suite("Typed outputs and signals", .timeLimit(.minutes(30)))
struct TypedJobTests {
    private let mail = JobDefinition(Mail.self) { _, context in try await context.signal(Mail.sent) }

    @Test("A sender and a handler share their signals, with and without a payload")
    func signals() async throws {
        let parcel = JobDefinition(Parcel.self) { _, context in try await context.signal(Parcel.weighed) + 1 }
        let client = JobRecorder(runner: JobRunner([mail, parcel])).client
        let weighing = try await client.send(Parcel(), key: "parcel")
        try await weighing.signal(Parcel.weighed, 7)
        #expect(try await weighing.value(within: .seconds(600)) == 8)
        let mailing = try await client.send(Mail(), key: "mail")
        try await mailing.signal(Mail.sent)
        try await mailing.value(within: .seconds(600))
        try await [mailing].values(within: .seconds(600))
    }

    @Test("A job without an output has a value only when it has succeeded, whatever payload its signal has")
    func noOutput() async throws {
        let waiting = try await JobRunner([mail]).run(Mail())
        #expect(throws: FleetClientError.self) { try waiting.value }
        try await JobRunner([mail]).run(Mail(), script: [.signal(JobSignal<Int>("sent"), 7)]).value
    }

    @Test("A call of a job without an output can be undone, and its answer in a script must name its type")
    func calls() async throws {
        let parcel = JobDefinition(Parcel.self) { _, context in
            try await context.call("mail", Mail(), undo: .step { _, _ in })
            return try await context.signal(Parcel.weighed)
        }
        let runner = JobRunner([parcel])
        let run = try await runner.run(Parcel(), script: [.call("mail", Mail.self), .cancel(during: "weighed")])
        #expect(run.steps.map(\.name) == ["mail", "weighed", "undo:mail"])
        #expect(run.steps.map(\.state) == [.undone, .withdrawn, .succeeded])
        let wrong = try ScriptEntry.call("mail", Parcel.self, returns: 7)
        let error = await #expect(throws: FleetClientError.self) { try await runner.run(Parcel(), script: [wrong]) }
        #expect(error?.description.contains("the handler calls test.mail.v1") == true)
    }
}

@Suite("Errors that stop a job", .timeLimit(.minutes(30)))
struct CancellationErrorTests {
    private struct Other: Error {}

    private enum Wrapper: Error {
        case one(any Error)
        case many(name: String, [(any Error)?])
    }

    private final class Loop: Error {
        let next = Mutex<(any Error)?>(nil)
    }

    private static func wrappings(of error: any Error) -> [any Error] {
        [
            error, Wrapper.one(error), Wrapper.many(name: "", [nil, Other(), Wrapper.one(error)]), JobFailure(error),
            Wrapper.one(JobFailure(JobFailure(Wrapper.one(error)))),
            DecodingError.dataCorrupted(.init(codingPath: [], debugDescription: "", underlyingError: error)),
            NSError(domain: "test", code: 1, userInfo: [NSUnderlyingErrorKey: error]),
        ]
    }

    @Test("Each kind of stop is a cancellation, however it is wrapped")
    func stops() {
        let stops: [any Error] = [
            CancellationError(), JobCancellation(reason: "r"), JobSuspension(), ClaimLost("lost"),
        ]
        for error in stops.flatMap({ Self.wrappings(of: $0) }) { #expect(error.isCancellation, "\(error)") }
    }

    @Test("A failure is no cancellation, and neither is the cancellation of another job")
    func failures() {
        let failures: [any Error] = [
            Other(), Loop(), StepError.timedOut(step: "s"), JobFailure(.permanent, code: "cancelled", message: "m"),
            StepError.callFailed(step: "s", state: .cancelled, code: "cancelled", message: "m"),
        ]
        for error in failures.flatMap({ Self.wrappings(of: $0) }) { #expect(!error.isCancellation, "\(error)") }
    }

    @Test("The error of another library is a cancellation only after the handler's task was cancelled")
    func foreignError() async throws {
        let answers = Mutex<[Bool]>([])
        let definition = JobDefinition(Mail.self, retry: .never) { _, _ in
            withUnsafeCurrentTask { task in
                answers.withLock { $0.append(Other().isCancellation) }
                task?.cancel()
                answers.withLock { $0.append(Other().isCancellation) }
            }
        }
        _ = try await JobRunner([definition]).run(Mail())
        #expect(answers.withLock { $0 } == [false, true])
    }

    @Test("A wait and a branch that has lost throw cancellations, and a timeout does not")
    func waits() async throws {
        let failures = Mutex<[String]>([])
        let definition = JobDefinition(Mail.self) { _, context in
            @Sendable func wait(_ name: String, days: Int) async throws {
                do {
                    try await context.signal(Mail.sent, within: .days(days), step: name)
                } catch  where !error.isCancellation {
                    failures.withLock { $0.append(name) }
                }
            }
            try await context.first("race", { try await wait("slow", days: 2) }, { try await wait("fast", days: 1) })
        }
        #expect(try await JobRunner([definition]).run(Mail()).state == .succeeded)
        #expect(failures.withLock { $0 } == ["fast"])
    }
}
