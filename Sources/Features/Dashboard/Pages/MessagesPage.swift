import AMQPClient
import FleetBroker
import FleetHost
import FleetModel
import FleetPages
import FleetStatus
import FleetStore

/// The dead-lettered messages.
extension DashboardPages {
    /// The most messages and bytes to read from each queue.
    private static let messagesMax = 50
    private static let messageBytesMax = 2 << 20

    /// It does not refresh: while it reads the messages, `gaia dead` cannot see them.
    func messagesPage() async throws -> WebPage {
        let found = try await withMessages { found, _ in found }
        let table = HTML.table(
            ["Cause", "Type", "First message", "#Messages", ""], found.groups, empty: "There are none."
        ) { group in
            let first = group.members[0]
            // A message without a valid type, such as an enqueue request, can contain jobs of any type.
            let isHidden = access.hides(first.identity == nil ? "*" : first.type)
            let body = CredentialHeaders.masking(String(decoding: first.delivery.body.prefix(400), as: UTF8.self))
            let values = ["messages": group.name, "count": String(group.members.count)]
            let canRetry = group.members.contains { $0.original != nil }
            return [
                "\(first.reason, max: 100) <code>\(group.name)</code>\(if: !isHidden, "<small>\(first.explanation, max: 400)</small>")",
                "\(first.type, max: 120)",
                isHidden ? .concealed : "\(first.key ?? "no key", max: 120)<small>\(body, max: 300)</small>",
                "\(group.members.count)",
                "\(if: canRetry, button("Retry", "retry messages", values))\(button("Drop", "drop messages", values))",
            ]
        }
        return WebPage(
            title: "Messages", menu: "/failures",
            content: """
                <header><h1>Dead-lettered messages</h1></header>
                <section>\(table)\(for: found.gaps, { "<p class='hint'>Note: \($0, max: 600).</p>" })</section>
                """)
    }

    func retryMessages() throws -> Action {
        try action(question: { "Publish \($0) again? If the cause is not fixed, they come back here." }) {
            messages, broker in
            try dashboard.settings.features.require(subsystems: messages.compactMap { $0.identity?.subsystem })
            let publisher = AMQPPublisher(
                configuration: dashboard.setup.http.amqp, publishTimeout: .seconds(10),
                logger: dashboard.settings.logger.quiet(below: .error))
            let reasons = try await publisher.runDuring {
                try await DeadLetters.retry(messages, publisher, broker, store)
            }
            if let reason = reasons.first {
                throw PageError(
                    "\(reasons.count) of \(messages.count) messages could not be published and stay here: \(reason)",
                    status: 409)
            }
            return "Published \(Self.messages(messages.count)) again."
        }
    }

    func dropMessages() throws -> Action {
        try action(question: { "Delete \($0) for good? Jobs that wait for them are cancelled." }) { messages, broker in
            try await DeadLetters.drop(messages, broker, store)
            return "Deleted \(Self.messages(messages.count))."
        }
    }

    private static func messages(_ count: Int) -> String { count == 1 ? "1 message" : "\(count) messages" }

    /// Acts on the first messages of a group, and on no more than the page has shown.
    private func action(
        question: (String) -> String, _ perform: @escaping @Sendable ([DeadLetter], AMQPSession) async throws -> String
    ) throws -> Action {
        let group = self["messages"]
        guard DiscardedGroup.name(in: group, after: "m-") != nil,
            let count = try number("count", 1...2 * Self.messagesMax)
        else { throw PageError("The form names no messages. Reload the page.") }
        var action = Action(target: group, question: question(Self.messages(count)), destination: "/messages") {
            try await withMessages { found, broker -> String? in
                let members = found.messages.filter { $0.group == group }.prefix(count).map(\.message)
                return members.isEmpty ? nil : try await perform(members, broker)
            }
        }
        action.change.isAtomic = false
        return action
    }

    private func withMessages<Value: Sendable>(
        _ body: @escaping @Sendable (DeadLetters, AMQPSession) async throws -> Value
    ) async throws -> Value {
        let busy = PageError("Somebody else is reading the messages. Try again in a moment.", status: 503)
        guard !dashboard.isReadingMessages.exchange(true, ordering: .relaxed) else { throw busy }
        defer { dashboard.isReadingMessages.store(false, ordering: .relaxed) }
        do {
            return try await DeadLetters.takeTurn(store) { _ in
                try await AMQPSession.withConnection(dashboard.setup.http.amqp) { broker in
                    let found = try await DeadLetters(
                        broker, store, atMost: Self.messagesMax, bytesMax: Self.messageBytesMax)
                    return try await body(found, broker)
                }
            }
        } catch is DeadLetters.Busy {
            throw busy
        } catch let error as AMQPError {
            throw PageError("The broker did not answer. Try again soon. \(error)", status: 503)
        }
    }
}
