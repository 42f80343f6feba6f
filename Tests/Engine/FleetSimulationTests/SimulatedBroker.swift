import AMQPClient
import FleetModel

/// A message in the queue of jobs.
struct JobDelivery: Sendable {
    let key: Int
    let content: JobContent
    let replyTo: Int?
    /// The number of its publish in the plan; nil if the leader published it.
    let origin: Int?
    var isRedelivered = false
    /// How often it was returned to the queue.
    var returns = 0
}

/// A published message.
enum SimulatedMessage: Sendable {
    case job(JobDelivery)
    case result(key: Int, state: JobState, id: String)
    case reply(key: Int, state: JobState, to: Int)
    case deadLetter(JobDelivery)
    /// An event. The ledger has the same facts.
    case event
}

/// A quorum queue. It delivers each message to one consumer. If that consumer is lost or returns the message, another gets it. It
/// never loses a confirmed message, but the confirm itself can be lost.
final class SimulatedBroker {
    private final class Consumer {
        let process: SimulatedWorker
        let life: Int
        let generation: Int
        let prefetch: Int
        var isCancelled = false
        var unsettled: [Int: JobDelivery] = [:]
        /// In order of delivery.
        var tags: [Int] { unsettled.keys.sorted() }

        init(_ process: SimulatedWorker, generation: Int, prefetch: Int) {
            (self.process, self.generation, self.prefetch) = (process, generation, prefetch)
            life = process.life
        }
    }

    private unowned let world: World
    private var ready: [JobDelivery] = []
    private var consumers: [Consumer] = []
    private var isDown = false
    private var cut: [ObjectIdentifier: Int] = [:]
    private var lastGeneration = 0
    private var lastTag = 0

    /// The real limit is much higher. But a world is short, so a message that was returned more often is in an endless loop.
    static let deliveryLimit = 50

    init(_ world: World) { self.world = world }

    var isEmpty: Bool { ready.isEmpty && consumers.allSatisfy { $0.unsettled.isEmpty } }

    // MARK: Publishing

    /// - Parameter then: gets whether each message was confirmed. False means that it is unknown.
    func publish(_ messages: [SimulatedMessage], by process: Process, then: @escaping ([Bool]) -> Void) {
        if messages.isEmpty { return process.after(0) { then([]) } }
        let life = process.life
        world.after(world.brokerLatency(), nil) { [self] in
            guard isReachable(process) else {
                return world.after(world.draw(10...300), process, life: life) { then(messages.map { _ in false }) }
            }
            var confirmed: [Bool] = []
            for message in messages {
                let fate = world.drawCallResult()
                if fate != .lostBefore { take(message, from: process) }
                confirmed.append(fate == .none)
            }
            world.after(world.brokerLatency(), process, life: life) { [self] in
                then(isReachable(process) ? confirmed : confirmed.map { _ in false })
            }
        }
    }

    private func take(_ message: SimulatedMessage, from process: Process) {
        switch message {
        case .job(let delivery):
            ready.append(delivery)
            pump()
        case .result(let key, let state, let id):
            world.note(.result, process, key)
            world.checker.result(key, state, id: id, world.database.ledger)
        case .reply(let key, let state, let origin):
            world.note(.reply, process, key, number: Int64(origin))
            world.checker.reply(key, state, to: origin, world.database.ledger)
        case .deadLetter(let delivery):
            world.note(.deadLetter, process, delivery.key, number: Int64(delivery.origin ?? -1))
            world.checker.deadLetter(delivery)
        case .event: break
        }
    }

    // MARK: Delivering

    func connect(
        _ worker: SimulatedWorker, prefetch: Int, isConsuming: Bool, then: @escaping (Int?) -> Void
    ) {
        let life = worker.life
        world.after(world.brokerLatency(), nil) { [self] in
            guard isReachable(worker) else {
                return world.after(world.draw(10...300), worker, life: life) { then(nil) }
            }
            lastGeneration += 1
            let generation = lastGeneration
            world.after(world.brokerLatency(), worker, life: life) { [self] in
                guard isReachable(worker) else { return then(nil) }
                let consumer = Consumer(worker, generation: generation, prefetch: prefetch)
                consumer.isCancelled = !isConsuming
                consumers.append(consumer)
                then(generation)
                pump()
            }
        }
    }

    private func pump() {
        while !ready.isEmpty, !isDown {
            let free = consumers.filter {
                !$0.isCancelled && $0.unsettled.count < $0.prefetch && isReachable($0.process)
            }
            if free.isEmpty { return }
            let consumer = free[Int(world.draw(0...Int64(free.count - 1)))]
            // Roughly in order.
            let delivery = ready.remove(at: Int(world.draw(0...Int64(min(ready.count, 3) - 1))))
            lastTag += 1
            let tag = AMQPDeliveryTag(generation: UInt32(consumer.generation), channel: 1, value: UInt64(lastTag))
            consumer.unsettled[lastTag] = delivery
            world.after(world.brokerLatency(), consumer.process, life: consumer.life) {
                consumer.process.arrive(delivery, tag)
            }
        }
    }

    func acknowledge(_ tags: [AMQPDeliveryTag], by process: Process) {
        settle(tags, by: process) { _ in }
    }

    func requeue(_ tags: [AMQPDeliveryTag], by process: Process) {
        settle(tags, by: process) { [self] in giveBack($0) }
    }

    func deadLetter(_ tags: [AMQPDeliveryTag], by process: Process) {
        settle(tags, by: process) { [self] in take(.deadLetter($0), from: process) }
    }

    private func settle(_ tags: [AMQPDeliveryTag], by process: Process, _ body: @escaping (JobDelivery) -> Void) {
        if tags.isEmpty { return }
        world.after(world.brokerLatency(), nil) { [self] in
            guard isReachable(process) else {
                // TCP sends it again while the connection lasts.
                let open = tags.filter { tag in consumers.contains { $0.generation == Int(tag.generation) } }
                if !open.isEmpty { world.after(50, nil) { [self] in settle(open, by: process, body) } }
                return
            }
            for tag in tags {
                let consumer = consumers.first { $0.generation == Int(tag.generation) }
                if let delivery = consumer?.unsettled.removeValue(forKey: Int(tag.value)) { body(delivery) }
            }
            pump()
        }
    }

    private func giveBack(_ delivery: JobDelivery) {
        var delivery = delivery
        delivery.isRedelivered = true
        delivery.returns += 1
        if delivery.returns > Self.deliveryLimit { return world.checker.exceedsDeliveryLimit(delivery) }
        ready.insert(delivery, at: 0)
    }

    /// Starts or stops delivering to a process. Messages that it already has must still be settled.
    func consume(_ process: Process, _ isConsuming: Bool) {
        for consumer in consumers where consumer.process === process { consumer.isCancelled = !isConsuming }
        if isConsuming { pump() }
    }

    /// The number of unsettled deliveries of a process.
    func unsettled(of process: Process) -> Int {
        consumers.filter { $0.process === process }.reduce(0) { $0 + $1.unsettled.count }
    }

    // MARK: Faults

    func isReachable(_ process: Process) -> Bool { !isDown && cut[ObjectIdentifier(process)] == nil }

    private func lose(_ consumer: Consumer) {
        guard let index = consumers.firstIndex(where: { $0 === consumer }) else { return }
        consumers.remove(at: index)
        for tag in consumer.tags.reversed() {
            if let delivery = consumer.unsettled[tag] { giveBack(delivery) }
        }
        pump()
    }

    /// The process has died, and its connections are lost.
    func forget(_ process: Process) {
        for consumer in consumers where consumer.process === process {
            world.after(world.draw(0...50), nil) { [self] in lose(consumer) }
        }
    }

    /// Closes the connections of a process whose heartbeats are missing.
    func disconnect(_ process: Process) {
        for consumer in consumers where consumer.process === process {
            lose(consumer)
            process.after(world.draw(0...100)) { consumer.process.connectionLost(consumer.generation) }
        }
    }

    func cutOff(_ process: Process, for length: Int64) {
        let name = ObjectIdentifier(process)
        cut[name, default: 0] += 1
        world.note(.cut, process)
        world.after(world.draw(100...Timing.heartbeat), nil) { [self] in
            if cut[name] != nil { disconnect(process) }
        }
        world.after(length, nil) { [self] in
            cut[name] = (cut[name] ?? 1) > 1 ? (cut[name] ?? 1) - 1 : nil
            world.note(.repaired, process)
            pump()
        }
    }

    func outage(for length: Int64) {
        if isDown { return }
        isDown = true
        for consumer in consumers { disconnect(consumer.process) }
        world.after(length, nil) { [self] in
            isDown = false
            pump()
        }
    }
}
