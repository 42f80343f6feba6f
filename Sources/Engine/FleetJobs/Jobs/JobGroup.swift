/// Jobs of one subsystem that run one at a time, in the order of their arrival.
public struct JobGroup: Sendable, Equatable {
    /// What becomes of the group if a job fails for good.
    public enum FailureRule: String, Sendable {
        /// The later jobs wait until an operator retries, resolves or skips the job.
        case block
        /// The next job starts.
        case skip
    }

    /// Lets a job replace the debounced job that waits in its group, if that has the same type, subject and headers. Both callers get
    /// the result of the job that runs.
    public struct Debounce: Sendable, Equatable {
        /// The job starts when no later one has arrived for this time.
        public var quietTime: Duration
        /// The job does not wait for quiet beyond this time after the arrival of the first job that it replaces.
        public var delayMax: Duration

        /// The limit for both times: a day.
        package static let timeMax: Duration = .seconds(86_400)

        /// Creates the rule. The longest delay must be at least the quiet time, and at most a day. Its default is ten quiet times.
        public init(quietTime: Duration, delayMax: Duration? = nil) {
            self.quietTime = quietTime
            self.delayMax = delayMax ?? min(min(max(quietTime, .zero), Self.timeMax) * 10, Self.timeMax)
        }
    }

    /// 1 to 200 bytes of printable text.
    public var name: String
    /// What becomes of the group if this job fails for good.
    public var onFailure: FailureRule
    /// Nil if the job replaces no other, and no other replaces it.
    public var debounce: Debounce?

    /// Names a group, and the rules for one of its jobs.
    public init(_ name: String, onFailure: FailureRule = .block, debounce: Debounce? = nil) {
        (self.name, self.onFailure, self.debounce) = (name, onFailure, debounce)
    }

    /// Reads the four options that every entrance has. Nil if none is given.
    init?(name: String?, onFailure: String?, debounce: Duration?, debounceMax: Duration?) throws(InvalidJobDocument) {
        guard let rule = FailureRule(rawValue: onFailure ?? "block") else {
            throw InvalidJobDocument("the rule for a failure in a group must be 'block' or 'skip'")
        }
        if debounce == nil, debounceMax != nil {
            throw InvalidJobDocument("a longest delay needs a debounce; give the quiet time too")
        }
        if name == nil, debounce != nil { throw InvalidJobDocument("a debounce needs a group; name one") }
        if name == nil, onFailure != nil {
            throw InvalidJobDocument("a rule for a failure in a group needs a group; name one")
        }
        guard let name else { return nil }
        self.init(name, onFailure: rule, debounce: debounce.map { Debounce(quietTime: $0, delayMax: debounceMax) })
    }
}

extension Job {
    package static let priorities = -100...100

    /// Sets and checks the options that need the backlog. `gaia.checked_order` has the same rules in SQL.
    package mutating func setOrder(
        priority: Int?, group name: String?, onFailure: String?, debounce: Duration?, debounceMax: Duration?
    ) throws(InvalidJobDocument) {
        group = try JobGroup(name: name, onFailure: onFailure, debounce: debounce, debounceMax: debounceMax)
        self.priority = priority ?? 0
        priorityMark.isSet = priority != nil
        if let flawInOptions { throw InvalidJobDocument(flawInOptions) }
    }

    /// What is wrong with the reply queue, the priority or the group, or nil.
    package var flawInOptions: String? {
        // RabbitMQ replaces this name with an address, but only in a message from the channel that waits for the reply.
        if replyTo == "amq.rabbitmq.reply-to" {
            return "amq.rabbitmq.reply-to works only as the property reply_to of an AMQP message; name a queue instead"
        }
        guard Self.priorities.contains(priority) else { return "the priority must be a whole number from -100 to 100" }
        guard let group else { return nil }
        guard (1...200).contains(group.name.utf8.count), !group.name.utf8.contains(where: { $0 < 0x20 || $0 == 0x7F })
        else { return "the name of a group must be 1 to 200 bytes of printable text; hash a longer one" }
        guard let debounce = group.debounce else { return nil }
        if run != nil {
            return
                "a debounced job cannot be in a run, because another job can replace it; remove the run or the debounce"
        }
        guard (.milliseconds(1)...JobGroup.Debounce.timeMax).contains(debounce.quietTime) else {
            return "the quiet time of a debounce must be from 1 ms to a day"
        }
        guard (debounce.quietTime...JobGroup.Debounce.timeMax).contains(debounce.delayMax) else {
            return "the longest delay of a debounce must be at least its quiet time, and at most a day"
        }
        return nil
    }

    /// Its group's name together with the subsystem, which is unique in the fleet.
    package var groupIdentity: JobIdentity? { group.map { JobIdentity(subsystem: type.subsystem, key: $0.name) } }

    /// The job without priority and group: as a message, it repeats a job that the ledger has, and goes to the subsystem's queue.
    package var withoutOrder: Job {
        var job = self
        (job.priority, job.group) = (0, nil)
        return job
    }
}
