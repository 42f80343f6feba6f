import AMQPClient
import FleetBroker
import FleetModel

/// Leaves a ``LongJobNote`` for each job that runs long, whether it came from a queue or from the backlog.
extension Worker {
    /// A little before the job's message is acknowledged.
    var notedAfter: Duration { configuration.handOver * 0.8 }

    func noteLongJobs() async {
        var noted: Set<UInt64> = []
        await every(configuration.handOver / 10) {
            let long = activeRuns.filter { .now - $0.startedAt >= notedAfter }
            let new = long.filter { !noted.contains($0.number) }
            noted.formIntersection(long.map(\.number))
            if new.isEmpty { return }
            // The next round tries again for a note that the broker has not confirmed.
            let outcomes = await publisher.publish(new.map { longJobNote($0, .running) }, within: Publishing.slowWait)
            noted.formUnion(zip(new, outcomes).filter { $1 == .confirmed }.map(\.0.number))
        }
    }

    func longJobNote(_ run: Run, _ state: JobState) -> AMQPMessage {
        LongJobNote(run.identity, type: run.arrival.job.type.name, state: state, worker: configuration.name).message
    }
}
