import FleetHost
import FleetModel
import FleetPages
import FleetStore
import FleetWeb

extension DashboardPages {
    private static let signalFormsMax: Int32 = 10

    /// A form for each signal that the job waits for. Its key names the wait, so a second click cannot reach a later one.
    func signalForms(_ record: JobRecord) async throws -> HTML {
        guard isOperator, record.state == JobState.scheduled.rawValue else { return "" }
        let forms = try await store.awaitedSignals(of: record.identity, atMost: Self.signalFormsMax).map { signal in
            button(
                "Send signal", "signal", ["id": self["id"], "name": signal.name, "key": "page-\(signal.wait)"],
                isPrimary: true,
                inputs: "<label><span>Payload of '\(signal.name, max: 400)', as JSON</span><input name='json'></label>")
        }
        if forms.isEmpty { return "" }
        return .section("Signals", "\(for: forms, { "<div class='filters'>\($0)</div>" })")
    }

    func signal() throws -> Action {
        let payload = try self["json"].isEmpty ? nil : SchemaForm.json(self["json"], "The payload")
        return Action(
            SignalJob(JobSignal(self["name"], to: try identity(), payload: payload, key: self["key"])), in: operations,
            question: "Send the signal '\(self["name"].prefix(200))'? You cannot take it back.")
    }
}
