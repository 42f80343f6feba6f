import FleetPages
import FleetStatus
import FleetStore

extension DashboardPages {
    func activityPage() async throws -> WebPage {
        let found = try await store.actions(through: Int64(self["from"]) ?? .max, atMost: Self.rowsMax + 1)
        let next = found.dropFirst(Self.rowsMax).first.map { address("/activity", ["from": String($0.id)]) }
        return WebPage(
            title: "Activity", menu: "/activity", refresh: 5,
            content: """
                <header><h1>Activity</h1></header><section>\(table(Array(found.prefix(Self.rowsMax)), bytesMax: 70_000))
                <footer><p class='hint'>Changes by pages, commands and the API are kept for 90 days. Jobs that applications enqueue are not listed.</p>
                \(with: next, { "<a class='button' rel='next' href='\($0)'>Older</a>" })</footer></section>
                """)
    }

    /// The actions on one job or group, for its page.
    func activity(_ actions: [OperatorAction]) -> HTML {
        actions.isEmpty ? "" : .section("Activity", table(actions, bytesMax: 5_000))
    }

    private func target(of action: OperatorAction) -> HTML {
        // Only operators see the locks of hidden jobs, and a released lock no longer says whose it was.
        if action.targetKind == .lock, !isOperator, !settings.hiddenTypes.isEmpty { return .concealed }
        if site.parts.contains(where: { $0.hidesTarget?(context, action) == true }) { return .concealed }
        let text: HTML = "\(action.target, max: 260)"
        return action.targetKind == .bulkAction
            ? "<a href='\(address("/bulk", ["id": action.target]))'>\(text)</a>" : text
    }

    /// Only operators see which user it was, because that is the subject of the job.
    private func table(_ actions: [OperatorAction], bytesMax: Int) -> HTML {
        .table(
            ["Action", "Target", "Outcome", "By", "#When"], actions, empty: "Nobody has changed anything here.",
            bytesMax: bytesMax
        ) {
            [
                "<b>\($0.verb, max: 40)</b>",
                target(of: $0),
                "\($0.outcome ?? "Not known: it may have happened.", max: 300)",
                "\($0.actor, max: 100)", .time($0.at),
            ]
        }
    }
}
