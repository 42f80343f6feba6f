import FleetDispatcher
import FleetModel
import FleetStore
import FleetTestKit
import Testing

@Suite("Checking a job before it is enqueued")
struct JobCheckTests {
    /// ``Work`` with a schema.
    private struct Typed: JobParameters {
        static let type = Work.type
        static let schema = JSONSchema.inferred(from: Work.self)
    }

    private struct Lenient: JobParameters {
        static let type = Work.type
        static let schema = JSONSchema.any()
    }

    private let work = JobTypeRecord(JobDefinition(Typed.self) { (_: Typed, _: JobContext) async throws -> Void in })

    private func refusal(_ check: JobCheck, _ payload: String, others: [String] = []) async throws -> String? {
        let document = try JobDocument(Array(#"{"type": "test.work.v1", "key": "k", "payload": \#(payload)}"#.utf8))
        let releases = ([work.schema] + others).map { TypeRelease(schema: $0) }
        return await check.refusals(of: [document], roots: { [] }, releases: { _ in releases })[0]
    }

    @Test("During a rolling deploy, a payload is valid if any release takes it")
    func releases() async throws {
        var check = JobCheck()
        check.follow([work])
        #expect(try await refusal(check, #"{"text": "a", "number": null}"#) == nil)
        #expect(try await refusal(check, "{}")?.hasSuffix("'text' is missing") == true)
        #expect(try await refusal(check, "{}", others: [#"{"type": "object"}"#]) == nil)
    }

    @Test("A payload that the type's code takes is valid, also if the schema of another release is stricter")
    func lenient() async throws {
        var check = JobCheck()
        check.add([JobDefinition(Lenient.self) { (_: Lenient, _: JobContext) async throws -> Void in }])
        check.follow([work])
        #expect(try await refusal(check, #"{"text": 5}"#) == nil)
    }

    @Test("The jobs of a subsystem that is turned off are refused")
    func off() async throws {
        #expect(try await refusal(JobCheck(refusing: ["test": "it is off"]), #"{"text": "a"}"#) == "it is off")
    }
}
