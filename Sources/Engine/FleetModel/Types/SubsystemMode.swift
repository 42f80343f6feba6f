/// Where the jobs of a subsystem wait.
package enum SubsystemMode: String, Decodable, Sendable, CaseIterable {
    /// In the broker, first in, first out.
    case fifo
    /// In `gaia.backlog`, with priorities, a fair share for each subject, and groups.
    case fair

    /// Says that something needs the mode `fair`, and how to switch.
    package static func refusal(of what: String, in subsystem: String) -> String {
        "\(what) needs the mode fair; to switch: \(shell: "gaia subsystem set \(subsystem) --mode fair")"
    }
}

extension Job {
    /// Why a subsystem in the mode `fifo` refuses this job, which `needsBacklog`.
    package var modeRefusal: String {
        SubsystemMode.refusal(of: group == nil ? "a job with a priority" : "a job with a group", in: type.subsystem)
    }
}
