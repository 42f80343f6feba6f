#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Creates a job at fixed times, like cron. Each of these times is a *tick*.
///
/// ```swift
/// let hourly = JobSchedule("greet-ada", cron: "0 * * * *", Greet(name: "Ada"), zone: "Europe/Berlin", overlap: .skip)
/// try await client.schedule(hourly)
/// ```
///
/// If your code always has the schedule, pass it to the ``JobDefinition`` of its type instead. Each worker then stores it at its start.
public struct JobSchedule<Parameters: JobParameters>: Sendable {
    package let draft: ScheduleDraft

    /// Describes a schedule. It is checked when a worker starts, a `JobRunner` runs a job, or a client sets it.
    ///
    /// - Parameters:
    ///   - name: identifies the schedule in the whole fleet, with at most 100 bytes. The keys of its jobs contain it.
    ///   - cron: minute, hour, day, month and weekday, such as `30 7 * * mon-fri`; or a word such as `@hourly` or `@daily`.
    ///   - parameters: the input of each job.
    ///   - zone: the time zone of `cron`, such as `Europe/Berlin`.
    ///   - catchUp: which missed ticks still create a job.
    ///   - overlap: what a tick does while an earlier run has not ended.
    ///   - options: those of each job. `delay`, `after`, `run`, a debounce and an expiry at a fixed time are errors.
    public init(
        _ name: String, cron: String, _ parameters: Parameters, zone: String = "UTC", catchUp: CronCatchUp = .last,
        overlap: CronOverlap = .allow, options: JobOptions = JobOptions()
    ) {
        draft = ScheduleDraft(name: name, type: Parameters.type) {
            var job = try Job(calling: parameters, key: name)
            job.options = options
            return (
                job, CronRequest(expression: try CronExpression(cron), zone: zone, catchUp: catchUp, overlap: overlap)
            )
        }
    }

    /// Describes a schedule that ticks at an interval of whole seconds, from a second to 366 days. The ticks are the multiples of the
    /// interval since 1970, so `.seconds(15)` ticks at each full minute, and 15, 30 and 45 seconds later.
    public init(
        _ name: String, every interval: Duration, _ parameters: Parameters, catchUp: CronCatchUp = .last,
        overlap: CronOverlap = .allow, options: JobOptions = JobOptions()
    ) {
        let expression = "@every \(Backoff.text(interval))"
        self.init(name, cron: expression, parameters, catchUp: catchUp, overlap: overlap, options: options)
    }
}

extension JobContext {
    /// The time for which a schedule has created this job. It stays the same if the job starts late or is retried, so use it to choose
    /// the day of a report. Children have it too, unless they have another run.
    ///
    /// It is nil for other jobs, and for those of `gaia cron run`. In a test, use a key such as `cron/nightly/2027-01-31T03:00Z`.
    public var tick: Date? {
        // A tick's job has the same text as its key and as its run.
        let parts = (run ?? key).utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false)
        guard parts.count >= 3, parts[0].elementsEqual("cron".utf8), let time = parts.last,
            time.last == UInt8(ascii: "Z")
        else { return nil }
        // Only the ticks of an interval have seconds.
        let text = String(decoding: time.dropLast(), as: UTF8.self)
        return RFC3339.date(text + "Z") ?? RFC3339.date(text + ":00Z")
    }
}

/// A ``JobSchedule`` of any type. It is not checked yet.
package struct ScheduleDraft: Sendable {
    package let name: String
    var type: JobType
    /// The outermost first.
    package var middleware: [any JobMiddleware] = []
    fileprivate let make: @Sendable () throws -> (job: Job, cron: CronRequest)

    fileprivate init(name: String, type: JobType, make: @escaping @Sendable () throws -> (job: Job, cron: CronRequest))
    {
        (self.name, self.type, self.make) = (name, type, make)
    }

    /// Passes the schedule through its middleware, checks it, and gives it to `store`.
    ///
    /// - Throws: ``ScheduleRefusal``, and the errors of the middleware and of `store`.
    package func send(producer: String?, payloadBytesMax: Int, to store: (JobDocument) async throws -> Void)
        async throws
    {
        let (made, cron) = try checking(make)
        var job = made
        (job.type, job.producer) = (type, producer)
        try await middleware[...].send([job], invalid: { ScheduleRefusal(name, $0) }) { changed in
            try await store(
                checking { try changed[0].document(for: .schedule(cron), payloadBytesMax: payloadBytesMax) })
        }
    }

    fileprivate func checking<Value>(_ body: () throws -> Value) throws(ScheduleRefusal) -> Value {
        do { return try body() } catch { throw ScheduleRefusal(name, error.explanation) }
    }
}

/// A schedule cannot be stored.
package struct ScheduleRefusal: Error, Sendable, CustomStringConvertible {
    package let description: String

    package init(_ name: String, _ reason: String) { description = "the schedule '\(name)' is not valid: \(reason)" }
}

extension [JobDefinition] {
    /// Checks the declared schedules, as far as that needs no database.
    package func checkSchedules(payloadBytesMax: Int) throws(ScheduleRefusal) {
        var types: [ExactText: JobType] = [:]
        for definition in self {
            for schedule in definition.schedules {
                if let other = types.updateValue(definition.type, forKey: ExactText(schedule.name)) {
                    throw ScheduleRefusal(
                        schedule.name,
                        "it is declared twice, for \(other) and for \(definition.type); remove one, or give it another name"
                    )
                }
                try schedule.checking {
                    let (job, cron) = try schedule.make()
                    _ = try job.document(for: .schedule(cron), payloadBytesMax: payloadBytesMax)
                    _ = try definition.prepare(job.payload)
                }
            }
        }
    }

    /// The declared schedules, as their middleware leaves them.
    package func scheduleDocuments(payloadBytesMax: Int) async throws -> [JobDocument] {
        try checkSchedules(payloadBytesMax: payloadBytesMax)
        var documents: [JobDocument] = []
        for schedule in flatMap(\.schedules) {
            try await schedule.send(producer: nil, payloadBytesMax: payloadBytesMax) { documents.append($0) }
        }
        return documents
    }
}
