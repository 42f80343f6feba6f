import FleetModel

/// The answer of `GET /v1/sessions/tasks`: how many tasks are left, by stage.
struct TaskCounts {
    /// The most tasks that are counted in a stage.
    static let countMax = 100

    private static let stages = [
        ("running", "running"), ("asking", "waiting for a person's answer"),
        ("ready", "waiting for paths, a limit or another session"),
        ("scheduled", "scheduled for later"), ("later", "due in more than an hour"),
        ("waiting", "blocked until earlier jobs finish"), ("missing", "blocked by a task that does not exist"),
        ("stuck", "blocked by a capability that no session has"), ("blocked", "blocked by a job that did not succeed"),
        ("discarded", "discarded"), ("indeterminate", "indeterminate"),
    ]

    let counts: JSONValue

    private func has(_ stages: String...) -> Bool { stages.contains { (counts[$0]?.int ?? 0) > 0 } }

    var isWorthWaiting: Bool {
        has("running", "asking", "ready", "scheduled") || (has("waiting") && !has("stuck", "missing", "later"))
    }

    /// Tells a model that has got no task whether to ask again.
    var advice: String {
        let parts = Self.stages.compactMap { stage, words -> String? in
            guard let count = counts[stage]?.int, count > 0 else { return nil }
            return "\(count)\(count < Self.countMax ? "" : " or more") \(words)"
        }
        let list = parts.isEmpty ? "" : " Tasks: \(parts.joined(separator: "; "))."
        let next =
            if counts["paused"] == .bool(true) {
                "An operator has paused the tasks. Stop, and tell your user."
            } else if isWorthWaiting {
                "Call next_task again to keep waiting."
            } else if has("stuck", "missing", "blocked", "indeterminate") {
                "They need a person. Stop, and tell your user."
            } else if has("later") {
                "Nothing can start soon. You can stop."
            } else {
                "All \(has("discarded") ? "other " : "")tasks are done. You can stop."
            }
        return "No task is available.\(list) \(next)"
    }
}
