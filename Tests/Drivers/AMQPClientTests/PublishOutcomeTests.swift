import AMQPClient
import SystemThreads
import TestSupport
import Testing

/// All outcomes of publishing, except for a broker that is down.
@Suite(.timeLimit(.minutes(30))) struct PublishOutcomeTests {
    @Test func `an unroutable mandatory message is returned, and the others are confirmed`() async throws {
        try await SharedBroker.withVirtualHost { configuration in
            let topology = AMQPTopology(queues: [AMQPQueue(name: "q")])
            let outcomes = try await withPublisher(configuration, topology: topology) { publisher in
                await publisher.publish([
                    message("q", "1", mandatory: true), message("nowhere", "2", mandatory: true),
                    message("nowhere", "3"), message("nowhere", "2", mandatory: true),
                    message("q", "4", mandatory: true),
                ])
            }
            #expect(outcomes[0] == .confirmed)
            #expect(outcomes[1] == .returned(code: 312, reason: "NO_ROUTE"))
            // Not mandatory, so it is confirmed.
            #expect(outcomes[2] == .confirmed)
            #expect(outcomes[3] == .returned(code: 312, reason: "NO_ROUTE"))
            #expect(outcomes[4] == .confirmed)
        }
    }

    /// RabbitMQ closes the connection or the channel if it gets one of these. The addresses have invalid base64, no process, and a
    /// process on a node that does not run.
    @Test func `misuse of direct reply-to harms no other message`() async throws {
        try await SharedBroker.withVirtualHost { configuration in
            let addresses = ["g1h2AA.abc", "AAAA.abc", "g1h2AAdyZXBseUAxAAAAAQAAAAAAAAAB.abc"]
            var request = message("q", "request")
            request.properties.replyTo = "amq.rabbitmq.reply-to"
            let (topology, events) = (AMQPTopology(queues: [AMQPQueue(name: "q")]), EventLog())
            try await withPublisher(configuration, topology: topology, events: events) { publisher in
                let replies = addresses.map { message("amq.rabbitmq.reply-to.\($0)", "reply") }
                let outcomes = await publisher.publish([message("q", "1")] + replies + [message("q", "2")])
                #expect(outcomes == Array(repeating: .confirmed, count: 5))
                let mixed = await publisher.publish([request, message("q", "3")])
                guard case .unsendable = mixed[0], mixed[1] == .confirmed else { throw WaitTimeout("\(mixed)") }
            }
            #expect(events.generations == [1])
            #expect(try await status("q", configuration)?.messages == 3)
        }
    }

    @Test func `a full queue refuses messages`() async throws {
        try await SharedBroker.withVirtualHost { configuration in
            let full = AMQPQueue(
                name: "q", arguments: ["x-max-length": .int(1), "x-overflow": .string("reject-publish")])
            let outcomes = try await withPublisher(configuration, topology: AMQPTopology(queues: [full])) { publisher in
                var outcomes: [AMQPPublishOutcome] = []
                for number in 0..<3 { outcomes += await publisher.publish([message("q", "\(number)")]) }
                return outcomes
            }
            #expect(outcomes == [.confirmed, .refused, .refused])
        }
    }

    @Test func `a channel with refused messages is reopened without harm to other messages`() async throws {
        try await SharedBroker.withVirtualHost { configuration in
            let full = AMQPQueue(
                name: "full", arguments: ["x-max-length": .int(1), "x-overflow": .string("reject-publish")])
            let topology = AMQPTopology(queues: [full, AMQPQueue(name: "q")])
            let events = EventLog()
            let isRenewed: @Sendable (AMQPLinkEvent) -> Bool = { if case .channelRenewed = $0 { true } else { false } }
            try await withPublisher(
                configuration, topology: topology, refusalTimeout: .milliseconds(50), events: events
            ) { publisher in
                // One caller is refused repeatedly while another publishes without a pause.
                async let others = {
                    var outcomes: [AMQPPublishOutcome] = []
                    for number in 0..<200 {
                        outcomes += await publisher.publish((0..<20).map { message("q", "\(number)-\($0)") })
                    }
                    return outcomes
                }()
                #expect(await publisher.publish([message("full", "first")]) == [.confirmed])
                var refusals = 0
                while try await !events.has(isRenewed, within: .zero), refusals < 10_000 {
                    refusals += 1
                    #expect(await publisher.publish([message("full", "more")]) == [.refused])
                }
                #expect(try await events.has(isRenewed, within: .zero))
                #expect(await others.allSatisfy { $0 == .confirmed })
                try await AMQPSession.withConnection(configuration) { try await $0.purge("full") }
                #expect(await publisher.publish([message("full", "at last")]) == [.confirmed])
                #expect(try await status("q", configuration)?.messages == 4_000)
            }
            #expect(events.generations == [1])
        }
    }

    @Test func `publishing to a missing exchange does not affect other messages`() async throws {
        try await SharedBroker.withVirtualHost { configuration in
            let topology = AMQPTopology(queues: [AMQPQueue(name: "q")])
            let events = EventLog()
            try await withPublisher(configuration, topology: topology, events: events) { publisher in
                #expect(await publisher.publish([message("q", "1")]) == [.confirmed])
                let lost = await publisher.publish([AMQPMessage(exchange: "missing", routingKey: "k", body: [])])
                guard case .returned(code: 404, let reason)? = lost.first else {
                    Issue.record("\(lost)")
                    return
                }
                #expect(reason.contains("missing"))
                #expect(await publisher.publish([message("q", "2")]) == [.confirmed])
            }
            // The channel was reopened on the same connection.
            #expect(events.generations == [1])
        }
    }

    @Test func `concurrent callers are served in parallel, and each keeps its order`() async throws {
        try await SharedBroker.withVirtualHost { configuration in
            let topology = AMQPTopology(queues: [AMQPQueue(name: "q")])
            try await withPublisher(configuration, topology: topology, maxUnconfirmed: 100) { publisher in
                try await withThrowingTaskGroup(of: Void.self) { group in
                    for caller in 0..<20 {
                        group.addTask {
                            for round in 0..<5 {
                                let batch = (0..<50).map { message("q", "\(caller):\(round * 50 + $0)") }
                                let outcomes = await publisher.publish(batch)
                                #expect(outcomes.allSatisfy { $0 == .confirmed })
                            }
                        }
                    }
                    try await group.waitForAll()
                }
            }
            try await withConsumer(configuration, [AMQPSubscription(queue: "q", prefetch: 2000)]) { consumer in
                var next = [Int](repeating: 0, count: 20)
                var seen = 0
                while seen < 5000 {
                    let batch = try await consumer.take(1)
                    seen += batch.count
                    for delivery in batch {
                        let parts = String(decoding: delivery.body, as: UTF8.self).split(separator: ":").compactMap {
                            Int($0)
                        }
                        #expect(next[parts[0]] == parts[1])
                        next[parts[0]] += 1
                    }
                    consumer.acknowledge(batch.map(\.tag))
                }
            }
        }
    }

    @Test func `publishing after close or without a connection ends as notSent`() async throws {
        var configuration = AMQPConfiguration(endpoints: [AMQPEndpoint(host: "127.0.0.1", port: 1)])
        configuration.backoff = ReconnectBackoff(initial: .milliseconds(10), max: .milliseconds(50))
        let events = EventLog()
        let publisher = AMQPPublisher(
            configuration: configuration, publishTimeout: .milliseconds(300), logger: testLogger, onEvent: events.record
        )
        async let running: Void = publisher.run()
        // The broker is down. The publisher retries until the publish times out.
        let outcomes = await publisher.publish([message("q", "1"), message("q", "2")])
        #expect(outcomes.count == 2 && outcomes.allSatisfy(\.isNotSent))
        #expect(try await events.has({ if case .retrying = $0 { true } else { false } }))
        #expect(!publisher.isConnected)

        let waiting = Task { await publisher.publish([message("q", "3")]) }
        waiting.cancel()
        #expect(await waiting.value.allSatisfy(\.isNotSent))

        await publisher.close()
        try await running
        #expect(await publisher.publish([message("q", "4")]).allSatisfy(\.isNotSent))
    }

    @Test func `a publisher that never ran can be cancelled and closed`() async throws {
        let publisher = AMQPPublisher(
            configuration: AMQPConfiguration(endpoints: [AMQPEndpoint(host: "127.0.0.1", port: 1)]), logger: testLogger)
        let cancelled = Task { await publisher.publish([message("q", "1")]) }
        cancelled.cancel()
        #expect(await cancelled.value.allSatisfy(\.isNotSent))
        let waiting = Task { await publisher.publish([message("q", "2")]) }
        await publisher.close()
        #expect(await waiting.value.allSatisfy(\.isNotSent))
        try await publisher.run()
    }

    @Test
    func `if the broker confirms nothing, the publisher reconnects after the callers have timed out`()
        async throws
    {
        try await withRisingLimit(from: .seconds(2), until: "the callers to time out on the first connection") {
            limit in
            let broker = try MuteBroker()
            defer { withExtendedLifetime(broker) {} }
            var configuration = AMQPConfiguration(endpoints: [AMQPEndpoint(host: "127.0.0.1", port: broker.port)])
            configuration.heartbeat = .zero
            configuration.stallTimeout = limit * 1.5
            configuration.backoff = ReconnectBackoff(initial: .milliseconds(10), max: .milliseconds(50))
            let events = EventLog()
            return try await withPublisher(configuration, maxUnconfirmed: 2, publishTimeout: limit, events: events) {
                publisher in
                let isConnected = try await events.has({ if case .connected = $0 { true } else { false } })
                #expect(isConnected)
                let outcomes = await publisher.publish((0..<5).map { message("q", "\($0)") })
                guard outcomes[0].isUnknown, events.generations == [1] else { return false }
                #expect(outcomes.map(\.isUnknown) == [true, true, false, false, false])
                #expect(outcomes.map(\.isNotSent) == [false, false, true, true, true])
                // If the messages were sent late, the publisher frees their slots instead and keeps the connection.
                let isReplaced = try await events.has(
                    { if case .connected(2, _) = $0 { true } else { false } }, within: limit * 2)
                guard isReplaced else { return false }
                #expect(events.disconnections.map(\.kind) == [.timeout])
                // The window has room again.
                return await publisher.publish([message("q", "5")]).allSatisfy(\.isUnknown)
            }
        }
    }
}
