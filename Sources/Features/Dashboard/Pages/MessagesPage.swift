import FleetBroker
import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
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
        let found = try await operations.withMessages(atMost: Self.messagesMax, bytesMax: Self.messageBytesMax) {
            found, _ in found
        }
        let table = HTML.table(
            ["Cause", "Type", "First message", "#Messages", ""], found.groups, empty: "There are none."
        ) { group in
            let first = group.members[0]
            let isHidden = access.level(of: first) < .masked
            let start = String(decoding: first.delivery.body.prefix(400), as: UTF8.self)
            let explanation = access.level(of: first).shown(first.explanation)
            let body = explanation == nil ? ViewerMask.shapes.json(start) : start
            let values = ["messages": group.name, "count": String(group.members.count)]
            let canRetry = group.members.contains { $0.original != nil }
            return [
                "\(first.reason, max: 100) <code>\(group.name)</code>\(with: explanation, { "<small>\($0, max: 400)</small>" })",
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
        let (group, count) = try shownMessages()
        return Action(
            RetryMessages(group, limit: count), in: operations,
            question: "Publish \(Format.messages(count)) again? If the cause is not fixed, they come back here.",
            destination: "/messages")
    }

    func dropMessages() throws -> Action {
        let (group, count) = try shownMessages()
        return Action(
            DropDead(group, limit: count), in: operations,
            question: "Delete \(Format.messages(count)) for good? Jobs that wait for them are cancelled.",
            destination: "/messages")
    }

    /// An action takes the first messages of a group, and no more than the page has shown.
    private func shownMessages() throws -> (group: String, count: Int) {
        guard DiscardedGroup.name(in: self["messages"], after: "m-") != nil,
            let count = try number("count", 1...2 * Self.messagesMax)
        else { throw PageError("The form names no messages. Reload the page.") }
        return (self["messages"], count)
    }
}
