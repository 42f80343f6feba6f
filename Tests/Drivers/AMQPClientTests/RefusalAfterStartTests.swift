import AMQPClient
import TestSupport
import Testing

/// After its first connection a process keeps retrying, whatever the broker refuses.
@Suite(.timeLimit(.minutes(30))) struct RefusalAfterStartTests {
    private let topology = AMQPTopology(queues: [AMQPQueue(name: "q"), AMQPQueue(name: "other")])

    private func isRefused(_ kind: AMQPError.Kind) -> @Sendable (AMQPLinkEvent) -> Bool {
        { if case .retrying(_, let error) = $0 { error.kind == kind } else { false } }
    }

    /// Runs a consumer and a publisher as a new user, breaks their access, waits until both were refused, and repairs it. Then
    /// checks that both continue.
    private func survive(
        _ kind: AMQPError.Kind, take: (AMQPConfiguration) async throws -> Void,
        giveBack: (AMQPConfiguration) async throws -> Void
    ) async throws {
        try await SharedBroker.withVirtualHost { configuration in
            try await SharedBroker.withUser(configuration, configure: ".*", write: ".*", read: ".*") { limited in
                let (consuming, publishing) = (EventLog(), EventLog())
                let subscription = AMQPSubscription(queue: "q", prefetch: 10)
                try await withConsumer(limited, [subscription], topology: topology, events: consuming) { consumer in
                    try await withPublisher(limited, topology: topology, events: publishing) { publisher in
                        #expect(await publisher.publish([message("q", "before")]) == [.confirmed])
                        #expect(try await consumer.take(1).map(\.properties.messageID) == ["before"])
                        try await take(limited)
                        #expect(try await consuming.has(isRefused(kind)))
                        #expect(try await publishing.has(isRefused(kind)))
                        try await giveBack(limited)
                        #expect(await publisher.publish([message("q", "after")]) == [.confirmed])
                        try await eventually("the message to arrive") {
                            try await consumer.take(1).contains { $0.properties.messageID == "after" }
                        }
                    }
                }
            }
        }
    }

    @Test func `consumer and publisher continue after their user was deleted and created again`() async throws {
        try await survive(.credentialsRefused) {
            try await SharedBroker.ask("DELETE", "/api/users/\($0.user)")
        } giveBack: {
            try await SharedBroker.makeUser($0, configure: ".*", write: ".*", read: ".*")
        }
    }

    @Test func `a login that was checked before is retried, even if the first connection is refused`() async throws {
        try await SharedBroker.withVirtualHost { configuration in
            try await SharedBroker.withUser(configuration, configure: ".*", write: ".*", read: ".*") { user in
                try await SharedBroker.ask("DELETE", "/api/users/\(user.user)")
                var checked = user
                checked.retriesFirstLogin = true
                let events = EventLog()
                try await withPublisher(checked, topology: topology, events: events) { publisher in
                    #expect(try await events.has(isRefused(.credentialsRefused)))
                    try await SharedBroker.makeUser(user, configure: ".*", write: ".*", read: ".*")
                    #expect(await publisher.publish([message("q", "after")]) == [.confirmed])
                }
            }
        }
    }

    @Test func `a login that was checked before is retried if the user has lost access to the virtual host`()
        async throws
    {
        try await SharedBroker.withVirtualHost { configuration in
            try await SharedBroker.withUser(configuration, configure: ".*", write: ".*", read: ".*") { user in
                try await SharedBroker.ask("DELETE", "/api/permissions/\(user.virtualHost)/\(user.user)")
                var checked = user
                checked.retriesFirstLogin = true
                let events = EventLog()
                try await withPublisher(checked, topology: topology, events: events) { publisher in
                    #expect(try await events.has(isRefused(.accessRefused)))
                    try await SharedBroker.makeUser(user, configure: ".*", write: ".*", read: ".*")
                    #expect(await publisher.publish([message("q", "after")]) == [.confirmed])
                }
            }
        }
    }

    @Test func `consumer and publisher continue after their virtual host was missing for a while`() async throws {
        try await survive(.virtualHostNotFound) {
            try await SharedBroker.ask("DELETE", "/api/vhosts/\($0.virtualHost)")
        } giveBack: {
            try await SharedBroker.ask("PUT", "/api/vhosts/\($0.virtualHost)")
            try await SharedBroker.makeUser($0, configure: ".*", write: ".*", read: ".*")
        }
    }

    @Test func `losing read permission for one queue does not affect the others`() async throws {
        try await SharedBroker.withVirtualHost { configuration in
            try await SharedBroker.withUser(configuration, configure: ".*", write: ".*", read: ".*") { limited in
                let events = EventLog()
                let subscriptions = ["q", "other"].map { AMQPSubscription(queue: $0, prefetch: 10) }
                try await withConsumer(limited, subscriptions, topology: topology, events: events) { consumer in
                    // The broker counts the first subscription earlier, while a refused login would still end the consumer.
                    #expect(try await events.has { if case .connected = $0 { true } else { false } })
                    // Deleting the user closes its connections. The new connection has the new permissions.
                    try await SharedBroker.ask("DELETE", "/api/users/\(limited.user)")
                    #expect(try await events.has(isRefused(.credentialsRefused)))
                    try await SharedBroker.makeUser(limited, configure: ".*", write: ".*", read: "^other$")
                    #expect(
                        try await events.has {
                            if case .consumerRefused(queue: "q", let error) = $0 {
                                error.kind == .accessRefused
                            } else {
                                false
                            }
                        })
                    try await withPublisher(configuration) { publisher in
                        #expect(
                            await publisher.publish([message("q", "1"), message("other", "2")])
                                == [.confirmed, .confirmed])
                    }
                    #expect(try await consumer.take(1).map(\.queue) == ["other"])
                    try await SharedBroker.makeUser(limited, configure: ".*", write: ".*", read: ".*")
                    #expect(try await consumer.take(1).map(\.queue) == ["q"])
                    #expect(
                        try await events.has {
                            if case .consumerRestored(queue: "q") = $0 { true } else { false }
                        })
                }
            }
        }
    }
}
