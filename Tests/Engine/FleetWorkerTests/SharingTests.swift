import FleetBroker
import FleetModel
import FleetTestKit
import FleetWorker
import TestSupport
import Testing

@Suite("Sharing idle slots", .timeLimit(.minutes(30)))
struct SharingTests {

    private struct Other: JobParameters {
        static let type: JobType = "other.do.v1"
        var text = ""
    }

    @Test(
        "A subsystem with a backlog borrows idle slots on four workers, and returns them when others need them", .long)
    func fourWorkers() async throws {
        let recorder = Recorder()
        let (gate, otherGate) = (Gate(), Gate())
        let others = ObservedValue(0)
        let definitions = [
            Work.definition(recorder) { work, _ in
                try await gate.pass()
                return work.text
            },
            JobDefinition(Other.self, timeout: noTimeLimit) { (_: Other, _: JobContext) -> Void in
                others.update { $0 += 1 }
                try await otherGate.pass()
            },
        ]
        try await TestFleet.use(workers: 4, definitions: definitions, configure: { $0.slotsDefault = 8 }) { fleet in
            // More jobs of each type than three workers can prefetch, in case the fourth one is late. A worker prefetches again
            // when its number of slots changes, so it can hold 122.
            let jobs = 400
            try await eventually("all workers to consume") {
                try await fleet.place.withBroker { try await $0.queueStatus("gaia.jobs.test") }?.consumers == 4
            }
            try await fleet.enqueue((1...jobs).map { try Job(Work("a"), key: "k-\($0)", replyTo: "reply") })
            // Each worker uses its own eight slots, and all but two of the other subsystem's.
            try await eventually("idle slots to be lent") { recorder.runs.count == 4 * 14 }
            try await fleet.enqueue((1...jobs).map { try Job(Other(), key: "o-\($0)", replyTo: "reply") })
            // On each worker two slots are free at once. The count can rise further, because the lender soon takes back the rest.
            try await others.wait(for: "the reserve") { $0 >= 4 * 2 }
            gate.open()
            try await others.wait(for: "the lender to have its own back") { $0 >= 4 * 8 }
            otherGate.open()
            for number in 1...jobs { #expect(try await fleet.mailbox.reply("k-\(number)").attempt == 1) }
            for number in 1...jobs { #expect(try await fleet.mailbox.reply("o-\(number)").attempt == 1) }
            #expect(recorder.runs.count == jobs && others.value == jobs)
            #expect(try await fleet.leftover() == 0)
        }
    }

    @Test("A new worker gets its share of jobs at once, and one that stops returns jobs that it has not started", .long)
    func joinAndLeave() async throws {
        let recorder = Recorder()
        let gate = Gate()
        let slow = Work.definition(recorder) { work, _ in
            try await gate.pass()
            return work.text
        }
        let configure: @Sendable (inout WorkerConfiguration) -> Void = {
            ($0.slotsDefault, $0.drain) = (10, testTimeout)
        }
        try await TestFleet.use(definitions: [slow], configure: configure) { fleet in
            let jobs = 300
            try await fleet.enqueue((1...jobs).map { try Job(Work("a"), key: "k-\($0)", replyTo: "reply") })
            try await eventually("the first to be full") { recorder.runs.count == 10 }
            try await fleet.addWorker([slow], configure: configure)
            try await eventually("the second to be full") { recorder.runs.count == 20 }
            async let leaving: Void = fleet.stopFirstWorker()
            gate.open()
            try await leaving
            for number in 1...jobs { #expect(try await fleet.mailbox.reply("k-\(number)").attempt == 1) }
            #expect(recorder.runs.count == jobs)
            #expect(try await fleet.leftover() == 0)
        }
    }
}
