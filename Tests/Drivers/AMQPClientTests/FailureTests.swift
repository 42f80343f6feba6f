import AMQPClient
import SystemThreads
import TestSupport
import Testing

/// Errors that a retry cannot fix are thrown. Others are retried.
@Suite(.timeLimit(.minutes(30))) struct FailureTests {
    private func runError(_ configuration: AMQPConfiguration) async throws -> AMQPError? {
        let publisher = AMQPPublisher(configuration: configuration, logger: testLogger)
        let waiting = Task { await publisher.publish([message("q", "1")]) }
        do throws(AMQPError) {
            try await publisher.run()
            return nil
        } catch {
            // Waiting callers must get an answer.
            #expect(await waiting.value.allSatisfy(\.isNotSent))
            return error
        }
    }

    private func consumeError(_ configuration: AMQPConfiguration) async throws -> AMQPError? {
        let consumer = AMQPConsumer(
            configuration: configuration, subscriptions: [AMQPSubscription(queue: "q", prefetch: 1)],
            logger: testLogger)
        do throws(AMQPError) {
            try await consumer.run()
            return nil
        } catch {
            for await _ in consumer.deliveries { Issue.record("unexpected delivery") }
            return error
        }
    }

    @Test func `a wrong password causes a typed error that does not show it`() async throws {
        try await SharedBroker.withVirtualHost { configuration in
            var wrong = configuration
            wrong.password = "not-the-pa55word"
            for error in [try await runError(wrong), try await consumeError(wrong)] {
                #expect(error?.kind == .credentialsRefused)
                #expect(error?.isPermanent == true)
                #expect(error?.message.contains("pa55word") == false)
                #expect(error?.message.contains(configuration.user) == true)
            }
            await #expect(throws: AMQPError.self) { try await AMQPSession.withConnection(wrong) { _ in } }
        }
    }

    @Test func `an unknown virtual host causes a typed error`() async throws {
        try await SharedBroker.withVirtualHost { configuration in
            var wrong = configuration
            wrong.virtualHost = "no-such-host"
            for error in [try await runError(wrong), try await consumeError(wrong)] {
                #expect(error?.kind == .virtualHostNotFound)
            }
        }
    }

    @Test func `a queue or exchange with other properties is reported and still used, and the others work`()
        async throws
    {
        try await SharedBroker.withVirtualHost { configuration in
            let present = AMQPTopology(
                exchanges: [AMQPExchange(name: "e", kind: "direct")], queues: [AMQPQueue(name: "q")])
            let binding = AMQPBinding(queue: "other", exchange: "e", routingKey: "k")
            let wanted = AMQPTopology(
                exchanges: [AMQPExchange(name: "e", kind: "topic")],
                queues: [AMQPQueue(name: "q", arguments: ["x-max-length": .int(5)]), AMQPQueue(name: "other")],
                bindings: [binding])
            try await AMQPSession.withConnection(configuration) { session in
                try await session.declare(present)
                let error = await #expect(throws: AMQPError.self) { try await session.declare(wanted) }
                #expect(error?.isPermanent == true)
                let differences = try await session.provide(wanted)
                #expect(differences.count == 2)
                for (difference, what) in zip(differences, ["'type' for exchange 'e'", "x-max-length"]) {
                    guard case .channelClosed(code: 406, let reason) = difference.kind else {
                        Issue.record("\(difference)")
                        continue
                    }
                    #expect(reason.contains(what))
                }
                try await session.deleteQueue("other")
            }
            let subscriptions = ["q", "other"].map { AMQPSubscription(queue: $0, prefetch: 10) }
            try await withConsumer(configuration, subscriptions, topology: wanted) { consumer in
                try await withPublisher(configuration, topology: wanted) { publisher in
                    let bound = AMQPMessage(exchange: "e", routingKey: "k", mandatory: true, body: [1])
                    let first = message("q", "1", mandatory: true)
                    #expect(await publisher.publish([first, bound]) == [.confirmed, .confirmed])
                }
                #expect(Set(try await consumer.take(2).map(\.queue)) == ["q", "other"])
            }
        }
    }

    @Test func `a queue that is deleted during a disconnect and may not be declared does not stop the others`()
        async throws
    {
        try await SharedBroker.withVirtualHost { configuration in
            let topology = AMQPTopology(queues: ["q", "other"].map { AMQPQueue(name: $0) })
            try await AMQPSession.withConnection(configuration) { try await $0.declare(topology) }
            let all = ".*"
            try await SharedBroker.withUser(configuration, configure: "^$", write: all, read: all) { limited in
                let events = EventLog()
                let subscriptions = ["q", "other"].map { AMQPSubscription(queue: $0, prefetch: 10) }
                try await withConsumer(limited, subscriptions, topology: topology, events: events) { consumer in
                    #expect(try await events.has({ if case .connected = $0 { true } else { false } }))
                    try await SharedBroker.ask("DELETE", "/api/users/\(limited.user)")
                    // The broker closes the user's connections after it has answered.
                    #expect(try await events.has({ if case .disconnected = $0 { true } else { false } }))
                    try await AMQPSession.withConnection(configuration) { try await $0.deleteQueue("q") }
                    try await SharedBroker.makeUser(limited, configure: "^$", write: all, read: all)
                    #expect(
                        try await events.has({ if case .consumerRefused(queue: "q", _) = $0 { true } else { false } }))
                    try await withPublisher(configuration) { publisher in
                        #expect(await publisher.publish([message("other", "1")]) == [.confirmed])
                        #expect(try await consumer.take(1).map(\.queue) == ["other"])
                        try await AMQPSession.withConnection(configuration) { try await $0.declare(topology) }
                        #expect(await publisher.publish([message("q", "2")]) == [.confirmed])
                    }
                    #expect(try await consumer.take(1).map(\.queue) == ["q"])
                }
            }
        }
    }

    @Test func `an unreachable broker is retried until close, which returns at once`() async throws {
        var configuration = AMQPConfiguration(endpoints: [
            AMQPEndpoint(host: "127.0.0.1", port: 1), AMQPEndpoint(host: "127.0.0.1", port: 2),
        ])
        // If close waited for the backoff instead, the time limit would fail the test.
        configuration.backoff = ReconnectBackoff(initial: .seconds(3600), max: .seconds(3600))
        let events = EventLog()
        let consumer = AMQPConsumer(
            configuration: configuration, subscriptions: [AMQPSubscription(queue: "q", prefetch: 1)],
            logger: testLogger,
            onEvent: events.record)
        async let running: Void = consumer.run()
        #expect(
            try await events.has(
                { if case .retrying(_, let error) = $0 { error.kind == .unreachable } else { false } }))
        #expect(consumer.currentGeneration == 0)
        await consumer.close()
        try await running
        for await _ in consumer.deliveries { Issue.record("unexpected delivery") }
    }

    @Test func `cancelling the task of run closes the connection`() async throws {
        try await SharedBroker.withVirtualHost { configuration in
            let events = EventLog()
            let publisher = AMQPPublisher(configuration: configuration, logger: testLogger, onEvent: events.record)
            let running = Task { try await publisher.run() }
            #expect(try await events.has({ if case .connected = $0 { true } else { false } }))
            running.cancel()
            try await running.value
            #expect(!publisher.isConnected)
        }
    }

    @Test func `the consumer waits for a missing queue`() async throws {
        try await SharedBroker.withVirtualHost { configuration in
            let events = EventLog()
            try await withConsumer(configuration, [AMQPSubscription(queue: "q", prefetch: 1)], events: events) {
                consumer in
                #expect(
                    try await events.has(
                        {
                            if case .retrying(_, let error) = $0, case .channelClosed(code: 404, _) = error.kind {
                                true
                            } else {
                                false
                            }
                        }))
                let topology = AMQPTopology(queues: [AMQPQueue(name: "q")])
                try await withPublisher(configuration, topology: topology) { publisher in
                    #expect(await publisher.publish([message("q", "1")]) == [.confirmed])
                }
                let got = try await consumer.take(1)
                #expect(got.count == 1)
            }
        }
    }

    @Test func `a queue that is deleted while in use is declared and consumed again`() async throws {
        try await SharedBroker.withVirtualHost { configuration in
            let topology = AMQPTopology(queues: [AMQPQueue(name: "q"), AMQPQueue(name: "other")])
            let events = EventLog()
            let subscriptions = ["q", "other"].map { AMQPSubscription(queue: $0, prefetch: 10) }
            try await withConsumer(configuration, subscriptions, topology: topology, events: events) { consumer in
                try await withPublisher(configuration) { publisher in
                    #expect(
                        try await events.has({ if case .connected = $0 { true } else { false } }))
                    #expect(await publisher.publish([message("q", "before", mandatory: true)]) == [.confirmed])
                    let before = try await consumer.take(1)
                    try await AMQPSession.withConnection(configuration) { try await $0.deleteQueue("q") }
                    #expect(
                        try await events.has(
                            { if case .consumerCancelled(queue: "q") = $0 { true } else { false } }))
                    try await eventually("the consumer to subscribe again") {
                        try await status("q", configuration)?.consumers == 1
                    }
                    // Its queue was deleted. The broker ignores the acknowledgement.
                    consumer.acknowledge(before.map(\.tag))
                    #expect(
                        await publisher.publish([message("q", "after", mandatory: true), message("other", "x")]) == [
                            .confirmed, .confirmed,
                        ])
                    let after = try await consumer.take(2)
                    #expect(Set(after.map(\.properties.messageID)) == ["after", "x"])
                    consumer.acknowledge(after.map(\.tag))
                }
            }
            // All of it used the same connection.
            #expect(events.generations == [1])
        }
    }

    @Test func `a queue that is deleted and redeclared at once is consumed again, although the broker reports nothing`()
        async throws
    {
        try await SharedBroker.withVirtualHost { configuration in
            var impatient = configuration
            impatient.stallTimeout = .seconds(3)
            let topology = AMQPTopology(queues: [.quorum("q")])
            let subscription = AMQPSubscription(queue: "q", prefetch: 2)
            try await withConsumer(impatient, [subscription], topology: topology) { consumer in
                try await withPublisher(configuration, topology: topology) { publisher in
                    // Fewer messages than the prefetch limit, and more.
                    for (round, count) in [3, 1, 10].enumerated() {
                        let names = Set((0..<count).map { "\(round)-\($0)" })
                        // The broker may refuse messages while the new queue has no leader.
                        var unconfirmed = Array(names)
                        while !unconfirmed.isEmpty {
                            let outcomes = await publisher.publish(unconfirmed.map { message("q", $0) })
                            unconfirmed = zip(unconfirmed, outcomes).filter { $0.1 != .confirmed }.map(\.0)
                        }
                        var missing = names
                        while !missing.isEmpty {
                            let taken = try await consumer.take(1)
                            consumer.acknowledge(taken.map(\.tag))
                            missing.subtract(taken.compactMap(\.properties.messageID))
                        }
                        try await AMQPSession.withConnection(configuration) { session in
                            try await session.deleteQueue("q")
                            try await session.declare(topology)
                        }
                    }
                }
            }
        }
    }

    @Test func `a user who may not declare uses existing queues and waits for missing ones`() async throws {
        try await SharedBroker.withVirtualHost { configuration in
            let topology = AMQPTopology(
                exchanges: [AMQPExchange(name: "e", kind: "fanout")], queues: [AMQPQueue(name: "q")],
                bindings: [AMQPBinding(queue: "q", exchange: "e", routingKey: "")])
            let all = ".*"
            try await SharedBroker.withUser(configuration, configure: "^$", write: all, read: all) { limited in
                // Nothing exists yet: a session reports what is missing, a consumer waits for it.
                let error = await #expect(throws: AMQPError.self) {
                    try await AMQPSession.withConnection(limited) { try await $0.provide(topology) }
                }
                #expect(error?.kind == .topologyMissing)
                #expect(error?.message.contains("the exchange e is missing") == true)
                let events = EventLog()
                let subscriptions = [AMQPSubscription(queue: "q", prefetch: 10)]
                try await withConsumer(limited, subscriptions, topology: topology, events: events) { consumer in
                    let isWaiting: @Sendable (AMQPLinkEvent) -> Bool = {
                        if case .retrying(_, let error) = $0 { error.kind == .topologyMissing } else { false }
                    }
                    #expect(try await events.has(isWaiting))
                    try await AMQPSession.withConnection(configuration) { try await $0.declare(topology) }
                    try await eventually("the consumer to find its queue") {
                        try await status("q", configuration)?.consumers == 1
                    }

                    // A queue that is deleted and declared again is consumed again.
                    try await AMQPSession.withConnection(configuration) { try await $0.deleteQueue("q") }
                    #expect(
                        try await events.has(
                            { if case .consumerCancelled(queue: "q") = $0 { true } else { false } }))
                    try await AMQPSession.withConnection(configuration) { try await $0.declare(topology) }
                    try await eventually("the consumer to find its queue again") {
                        try await status("q", configuration)?.consumers == 1
                    }
                    try await withPublisher(limited, topology: topology) { publisher in
                        let fanned = AMQPMessage(exchange: "e", routingKey: "", mandatory: true, body: [1])
                        #expect(await publisher.publish([fanned]) == [.confirmed])
                    }
                    let taken = try await consumer.take(1)
                    consumer.acknowledge(taken.map(\.tag))
                }
                try await AMQPSession.withConnection(limited) { session in
                    let differences = try await session.provide(topology)
                    #expect(differences.isEmpty)
                    // Declaring is still refused.
                    let error = await #expect(throws: AMQPError.self) { try await session.declare(topology) }
                    #expect(error?.kind == .accessRefused)
                }
            }
        }
    }

    @Test func `a session survives refused calls`() async throws {
        try await SharedBroker.withVirtualHost { configuration in
            try await AMQPSession.withConnection(configuration) { session in
                func waitForMessages(_ count: Int) async throws {
                    try await eventually("\(count) ready messages") {
                        try await session.queueStatus("q")?.messages == count
                    }
                }
                #expect(try await session.queueStatus("missing") == nil)
                await #expect {
                    _ = try await session.get("missing")
                } throws: { error in
                    if case .channelClosed(code: 404, _) = (error as? AMQPError)?.kind { true } else { false }
                }
                try await session.declare(AMQPTopology(queues: [AMQPQueue(name: "q")]))
                #expect(try await session.queueStatus("q") == AMQPQueueStatus(messages: 0, consumers: 0))
                let none = try await session.get("q")
                #expect(none == nil)
                try await withPublisher(configuration) { publisher in
                    _ = await publisher.publish([message("q", "1"), message("q", "2"), message("q", "3")])
                }
                let first = try #require(try await session.get("q"))
                #expect(first.properties.messageID == "1")
                // A refusal requeues the fetched message, and its tag becomes invalid.
                #expect(try await session.queueStatus("missing") == nil)
                await #expect(throws: AMQPError.self) { try await session.acknowledge(first.tag) }
                // The queue learns of the closed channel after the client does.
                try await waitForMessages(3)
                let again = try #require(try await session.get("q"))
                #expect(again.properties.messageID == "1")
                #expect(again.redelivered)
                try await session.acknowledge(again.tag)
                let second = try #require(try await session.get("q"))
                try await session.reject(second.tag, requeue: false)
                try await waitForMessages(1)
                try await session.purge("q")
                try await waitForMessages(0)
                try await session.deleteQueue("q")
                try await session.deleteExchange("never-was")
            }
        }
    }
}
