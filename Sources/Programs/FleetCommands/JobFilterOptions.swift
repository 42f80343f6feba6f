import ArgumentParser

/// The options that select jobs.
struct JobFilterOptions: ParsableArguments {
    @Option(help: "The key. With a final *, all keys that start so.")
    var key: String?
    @Option(help: "The subject. With a final *, all subjects that start so.")
    var subject: String?
    @Flag(help: "A final * is part of the key or subject.")
    var exact = false
    @Option(help: "A job type or a subsystem.")
    var type: String?
    @Option(name: .customLong("run"), help: ArgumentHelp("The run of the jobs.", valueName: "run"))
    var runName: String?
    @Option(
        help: "A state, such as running or discarded; or waiting, blocked, sleeping, awaiting-signal or awaiting-call.")
    var state: String?
    @Option(help: "A group of discarded jobs, from 'gaia dead list'.")
    var cause: String?
    @Option(help: "The name of the worker that has claimed the job last.")
    var worker: String?
    @Option(
        help: ArgumentHelp("A text in the code or the message of an error. Case does not matter.", valueName: "text"))
    var error: String?
    @Option(
        name: .customLong("in-payload"),
        help: ArgumentHelp("A text in the payload. Case does not matter.", valueName: "text"))
    var payloadText: String?
    @Option(help: "Jobs created from then on: a time, or an age such as 2h.")
    var from: String?
    @Option(help: "Jobs created before then.")
    var until: String?

    /// See `JobFilter.fields`. An empty value stays, so that a bulk action can refuse it.
    var fields: [String: String] {
        let all: [String: String?] = [
            "key": key, "subject": subject, "exact": exact ? "true" : nil, "type": type, "run": runName, "state": state,
            "cause": cause, "worker": worker, "error": error, "payload": payloadText, "from": from, "until": until,
        ]
        return all.compactMapValues { $0 }
    }
}
