import FleetModel

/// Publishes the jobs of the plan. If an answer is missing, the outcome is unknown, so it publishes the job again with the same
/// key until it gets a confirm.
final class SimulatedProducer: Process {
    private(set) var open = 0

    override func start() {
        super.start()
        var origin = 0
        for (key, job) in world.plan.jobs.enumerated() {
            for publish in job.publishes {
                let number = origin
                origin += 1
                open += 1
                after(publish.at) { [self] in give(publish, key: key, origin: number) }
            }
            if let time = job.cancelAt { cancel(key, at: max(time, 0)) }
        }
    }

    private func give(_ publish: Publish, key: Int, origin: Int) {
        let content = JobContent(type: 0, payload: publish.payload)
        let replyTo = publish.wantsReply ? origin : nil
        world.note(.published, self, key, number: Int64(origin))
        let again = { [self] in
            retryAfterPause(failures: 3) { [self] in give(publish, key: key, origin: origin) }
        }
        let job = world.plan.jobs[key]
        if let delay = publish.delay {
            return world.database.ask(self, .other) {
                $0.schedule(
                    key, content, replyTo: replyTo, delay: delay, isBySQL: publish.isBySQL, group: job.group,
                    after: job.after)
            } then: { [self] answer in
                guard let answer, answer != .needsFairMode else { return again() }
                // A delayed repeat gets the answer 'duplicate'. Only gaia.enqueue has a reply sent later.
                let getsReply = answer == .scheduled || publish.isBySQL
                acknowledged(key, content, replyTo: getsReply ? replyTo : nil, origin, answer != .conflict)
            }
        }
        if job.group != nil || job.after != nil, world.database.ledger.jobs[key] == nil { return again() }
        let delivery = JobDelivery(key: key, content: content, replyTo: replyTo, origin: origin)
        world.broker.publish([.job(delivery)], by: self) { [self] confirmed in
            if confirmed == [true] { acknowledged(key, content, replyTo: replyTo, origin, true) } else { again() }
        }
    }

    private func acknowledged(_ key: Int, _ content: JobContent, replyTo: Int?, _ origin: Int, _ isTaken: Bool) {
        open -= 1
        world.note(.acknowledged, self, key, number: Int64(origin))
        if isTaken { world.checker.acknowledged(key, content, replyTo: replyTo, origin: origin) }
    }

    private func cancel(_ key: Int, at time: Int64) {
        open += 1
        after(time) { [self] in
            world.database.ask(
                self, .cancel(key), { $0.cancel(key) },
                then: { [self] answer in
                    open -= 1
                    guard answer != nil else { return cancel(key, at: 300) }
                    world.note(.cancelled, self, key)
                })
        }
    }
}
