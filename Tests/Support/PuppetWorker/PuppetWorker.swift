import Foundation
import GAIAFleet

/// A Swift worker whose handlers do what the test of the model tells them. Tests/Model/puppet.py is the same in Python, and explains
/// the messages.
@main
enum PuppetWorker {
    static func main() async {
        await FleetService.run("puppet") { settings, logger in
            let subsystem = ProcessInfo.processInfo.environment["PUPPET_SUBSYSTEM"] ?? "puppet"
            let definitions = try ["work", "brief", "once"].map { name in
                JobDefinition(Script.self, isRepeatable: name != "once") { (script, context) -> Void in
                    try await Puppet(context).perform(script)
                }.renamed(try JobType(validating: "\(subsystem).\(name).v1"))
            }
            return [try Worker(settings, definitions: definitions, logger: logger)]
        }
    }
}

private struct Script: JobParameters {
    static let type: JobType = "puppet.work.v1"
    var name: String
    var version: Int
}

private struct Order: Decodable {
    var verb: String
    var name, kind, before: String?
    var once, beside: Bool?
    var ms: Int?
    var job: Child?
}

/// A job document.
private struct Child: Decodable {
    struct After: Decodable {
        var job: String
        var always, onFailure: Bool?
    }

    var type: String
    var payload: Script
    var key, subject, run, backoff, group, groupFailure, replyTo, correlationId: String?
    var priority, maxAttempts, deadlineMs, expiresInMs, debounceMs, debounceMaxMs: Int?
    var after: [After]?

    func configure(_ job: inout Job) throws {
        (job.type, job.key) = (try JobType(validating: type), key ?? job.key)
        (job.subject, job.run, job.replyTo, job.correlationID) = (subject, run, replyTo, correlationId)
        if let priority { job.priority = priority }
        job.attemptsMax = maxAttempts
        job.backoff = backoff.map { .fixed($0 == "fixed 1h" ? .hours(1) : .milliseconds(100)) }
        job.deadline = deadlineMs.map { .milliseconds($0) }
        job.expiry = expiresInMs.map { .after(.milliseconds($0)) }
        let debounce = debounceMs.map {
            JobGroup.Debounce(quietTime: .milliseconds($0), delayMax: debounceMaxMs.map { .milliseconds($0) })
        }
        job.group = group.map { JobGroup($0, onFailure: groupFailure == "skip" ? .skip : .block, debounce: debounce) }
    }
}

private struct OwnError: Error { var message = "" }

/// One attempt, with its own connection to the test.
private final class Puppet: Sendable {
    private let context: JobContext
    private let socket: FileHandle
    private let orders: AsyncStream<Order>

    init(_ context: JobContext) throws {
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_addr.s_addr = inet_addr("127.0.0.1")
        address.sin_port = (ProcessInfo.processInfo.environment["PUPPET_PORT"].flatMap { UInt16($0) } ?? 0).bigEndian
        let descriptor = Glibc.socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
        let socket = FileHandle(fileDescriptor: descriptor, closeOnDealloc: true)
        let result = withUnsafeBytes(of: address) {
            connect(descriptor, $0.baseAddress?.assumingMemoryBound(to: sockaddr.self), socklen_t($0.count))
        }
        guard result == 0 else { throw POSIXError(.ECONNREFUSED) }
        let (orders, arrived) = AsyncStream.makeStream(of: Order.self)
        (self.context, self.socket, self.orders) = (context, socket, orders)
        Thread.detachNewThread {
            let decoder = JSONDecoder()
            decoder.keyDecodingStrategy = .convertFromSnakeCase
            var (text, buffer) = (Data(), [UInt8](repeating: 0, count: 4_096))
            while case let count = read(socket.fileDescriptor, &buffer, buffer.count), count > 0 {
                text += buffer[..<count]
                while let end = text.firstIndex(of: UInt8(ascii: "\n")) {
                    do { arrived.yield(try decoder.decode(Order.self, from: text[..<end])) } catch {
                        fatalError("\(error)")
                    }
                    text = text[(end + 1)...]
                }
            }
            arrived.finish()
        }
    }

    /// - Parameter isStubborn: whether to ignore a cancellation while it waits.
    private func ask(_ message: [String: String], isStubborn: Bool = false) async throws -> Order {
        try socket.write(contentsOf: JSONEncoder().encode(message) + [UInt8(ascii: "\n")])
        let next: @Sendable () async -> Order? = { [orders] in await orders.first { _ in true } }
        guard let order = isStubborn ? await Task(operation: next).value : await next() else {
            throw CancellationError()
        }
        return order
    }

    func perform(_ script: Script) async throws {
        defer { shutdown(socket.fileDescriptor, Int32(SHUT_RDWR)) }
        var lastError: any Error = OwnError()
        var order = try await ask([
            "job": context.key, "attempt": "\(context.attempt)", "version": "\(script.version)",
            "key": "\(context.type.subsystem)/\(context.idempotencyKey)",
        ])
        while true {
            switch order.verb {
            case "raise": throw lastError
            case "snooze": throw JobSnooze(for: .milliseconds(order.ms ?? 0))
            case "return", "fail": return try end(order)
            case "block": order = try await ask(["result": "ok"], isStubborn: true)
            default:
                var result = "ok"
                do { try await obey(order) } catch  where !(error is JobSuspension) {
                    (lastError, result) = (error, JobFailure(error).code)
                }
                order = try await ask(["result": result])
            }
        }
    }

    private func end(_ order: Order) throws {
        guard order.verb == "fail" else { return }
        let message = order.name ?? "as ordered"
        if order.kind == "own" { throw OwnError(message: message) }
        throw JobFailure(order.kind == "permanent" ? .permanent : .transient, code: "puppet", message: message)
    }

    private func obey(_ order: Order) async throws {
        let name = order.name ?? ""
        switch (order.verb, order.job) {
        case ("step", _) where order.beside == true: try await stepBesideFailure(name)
        case ("step", _):
            try await context.step(name, isRepeatable: order.once != true) { (step: JobStep) -> Void in
                try end(await ask(["body": step.idempotencyKey]))
            }
        case ("sleep", _): try await context.sleep(name, for: .milliseconds(order.ms ?? 0))
        case ("signal", _): try await context.signal(name, within: order.ms.map { .milliseconds($0) })
        case ("call", let child?):
            try await context.call(name, child.payload) { job in
                do { try child.configure(&job) } catch { fatalError("\(error)") }
            }
        case ("enqueue", let child?):
            var job = try Job(child.payload, key: "child")
            try child.configure(&job)
            let after = (child.after ?? []).map {
                $0.onFailure == true ? Upstream($0.job, onFailure: true) : Upstream($0.job, always: $0.always == true)
            }
            try await context.enqueue([job], after: after, before: order.before)
        default: fatalError("unknown order \(order)")
        }
    }

    /// Cancels the task of an at-most-once step while its body runs, as a task group does when a step beside it has failed.
    private func stepBesideFailure(_ name: String) async throws {
        let (entered, enter) = AsyncStream.makeStream(of: Never.self)
        let (opened, open) = AsyncStream.makeStream(of: Never.self)
        let task = Task {
            defer { enter.finish() }
            try await context.step(name, isRepeatable: false) { (step: JobStep) -> Void in
                enter.finish()
                for await _ in opened {}
                try Task.checkCancellation()
                try end(await ask(["body": step.idempotencyKey]))
            }
        }
        for await _ in entered {}
        task.cancel()
        open.finish()
        do { try await task.value } catch is CancellationError {}
    }
}
