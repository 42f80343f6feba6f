import Testing

@testable import FleetStatus

@Suite("An alarm needs evidence that lasts")
struct EvidenceTests {
    private static let healthy = snapshot(ledger([worker()]))
    /// What a busy broker answers.
    private static let withoutConsumer = snapshot(
        ledger([worker()]), queues: [.init(name: "gaia.jobs.api", ready: 0, consumers: 0)] + queues.dropFirst())
    private static let withoutLeader = snapshot(ledger([worker()]) { $0.leader = nil })

    /// Whether an alarm is shown after each sample.
    private func shown(_ samples: [(at: Double, snapshot: FleetSnapshot)]) -> [Bool] {
        var evidence = Evidence()
        return samples.map { time, sample in
            evidence.add(sample.suspicions, at: time)
            var judged = sample
            judged.evidence = evidence
            return !frame(judged).alarms.isEmpty
        }
    }

    @Test(
        "A passing state raises an alarm only after three samples in a row, and two seconds",
        arguments: [withoutConsumer, withoutLeader])
    func lasting(bad: FleetSnapshot) {
        #expect(
            shown([(0, bad), (1, bad), (2, bad), (3, Self.healthy), (4, bad)]) == [false, false, true, false, false])
        #expect(shown([(0, bad), (0.1, bad), (0.2, bad), (2, bad)]) == [false, false, false, true])
        #expect(shown([(0, bad), (9, bad), (18, Self.healthy), (27, bad)]) == [false, false, false, false])
    }

    @Test("An alarm that has an age of its own is shown at once")
    func expired() { #expect(shown([(0, snapshot(ledger([worker(leaseSeconds: -5)])))]) == [true]) }

    @Test("A command samples a healthy fleet once, and another one until it is sure")
    func gathering() async {
        let cases: [[FleetSnapshot]] = [
            [Self.healthy], [Self.withoutConsumer, Self.healthy], [Self.withoutConsumer, Self.withoutLeader],
        ]
        for samples in cases {
            var rest = samples[...]
            let found = await Evidence.gather({ rest.removeFirst() }, alarms: \.suspicions)
            var last = found.sample
            last.evidence = found.evidence
            #expect(rest.isEmpty && frame(last).alarms.isEmpty)
        }
        let (last, evidence) = await Evidence.gather({ Self.withoutConsumer }, alarms: \.suspicions)
        #expect(last.suspicions.map(evidence.confirms) == [true])
    }
}
