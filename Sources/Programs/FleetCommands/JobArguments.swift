import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel

/// The options of a job, for `gaia enqueue` and `gaia cron set`.
struct JobArguments: ParsableArguments {
    @Option(
        help: ArgumentHelp(
            "Discard the job if it has not started by then, as in 2027-01-31T08:00:00Z.", valueName: "time"))
    var expiresAt: String?
    @Option(duration: "Discard the job if it has not started this long after it was enqueued, or after its tick.")
    var expiresIn: Duration?
    @Option(duration: "How long the job may take in all.")
    var deadline: Duration?
    @Option(help: "The maximum number of attempts; default: that of the type.")
    var attempts: Int?
    @Option(help: "The time between attempts, as in 'exponential 1s 10m' or 'fixed 5s'.")
    var backoff: String?
    @Option(parsing: .unconditional, help: "From -100 to 100; higher ones start first. Needs the mode fair.")
    var priority: Int?
    @Option(help: "The jobs of a group run one at a time, in order. Needs the mode fair.")
    var group: String?
    @Option(
        help: ArgumentHelp("What the group does if the job fails for good; default: block.", valueName: "block|skip"))
    var groupFailure: String?
    @Option(duration: "Replace the job that waits in the group, and start when no other has arrived for this time.")
    var debounce: Duration?
    @Option(duration: "The longest delay of a debounce; default: ten times --debounce.")
    var debounceMax: Duration?
    @Option(help: ArgumentHelp("A queue that gets the result.", valueName: "queue"))
    var replyTo: String?
    @Option(help: "Copied into the result; default: the job's key.")
    var correlationId: String?
    @Option(help: "The subject of the job, such as a customer.")
    var subject: String?
    @Option(
        help: ArgumentHelp("A text for the handler, such as tenant=acme. You can repeat this.", valueName: "name=value")
    )
    var header: [String] = []

    var isEmpty: Bool {
        attempts == nil && priority == nil && header.isEmpty
            && [deadline, expiresIn, debounce, debounceMax].allSatisfy { $0 == nil }
            && [group, groupFailure, backoff, replyTo, correlationId, subject, expiresAt].allSatisfy { $0 == nil }
    }

    func apply(to job: inout Job) throws(ProcessFailure) {
        guard (1...RetryPolicy.attemptsCeiling).contains(attempts ?? 1) else {
            throw ProcessFailure(.usage, "--attempts must be from 1 to \(RetryPolicy.attemptsCeiling)")
        }
        if let backoff {
            do { job.backoff = try Backoff(parsing: backoff) } catch {
                throw ProcessFailure(.usage, "--backoff: \(error)")
            }
        }
        for (option, text) in [("--reply-to", replyTo), ("--correlation-id", correlationId), ("--subject", subject)] {
            if let flaw = text.flatMap(Job.flaw(inShortText:)) { throw ProcessFailure(.usage, "\(option) \(flaw)") }
        }
        for text in header {
            guard let equals = text.firstIndex(of: "="),
                job.headers.updateValue(String(text[equals...].dropFirst()), forKey: String(text[..<equals])) == nil
            else { throw ProcessFailure(.usage, "--header must be NAME=VALUE, and each name can occur once") }
        }
        if let flaw = JobHeaders.flaw(in: job.headers) { throw ProcessFailure(.usage, "--header: \(flaw)") }
        (job.deadline, job.attemptsMax) = (deadline, attempts)
        (job.replyTo, job.correlationID, job.subject) = (replyTo, correlationId, subject)
        do {
            job.expiry = try JobExpiry(at: expiresAt, after: expiresIn)
            try job.setOrder(
                priority: priority, group: group, onFailure: groupFailure, debounce: debounce, debounceMax: debounceMax)
        } catch { throw ProcessFailure(.usage, error.description) }
    }
}
