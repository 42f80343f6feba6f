import Foundation
import GAIAFleet

/// A Swift worker whose handlers do what the test of the model tells them. Tests/Model/puppet.py is the same in Python, and explains
/// the messages.
@main
enum PuppetWorker {
    static func main() async {
        await FleetService.run("puppet") { settings, logger in
            let subsystem = ProcessInfo.processInfo.environment["PUPPET_SUBSYSTEM"] ?? "puppet"
            let definitions = try ["work", "brief", "saga", "once"].map { name in
                JobDefinition(Script.self, isRepeatable: name != "once", undoesOnFailure: name == "saga") {
                    (script, context) -> Double in
                    // A body that hangs would only use it up.
                    context.setStepGrace(.zero)
                    return try await Puppet(context).perform(script)
                }.renamed(try JobType(validating: "\(subsystem).\(name).v1"))
            }
            return [try Worker(settings, definitions: definitions, logger: logger)]
        }
    }
}

private struct Script: JobParameters {
    typealias Output = Double
    static let type: JobType = "puppet.work.v1"
    var name: String
    var version: Int
}

private struct Order: Decodable {
    var verb: String
    var name, kind, before, then, formerly, undo: String?
    var once, beside, inserted: Bool?
    var ms, attempts: Int?
    var job: Child?
    var branches: [Order]?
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

    var options: JobOptions {
        let debounce = debounceMs.map {
            JobGroup.Debounce(quietTime: .milliseconds($0), delayMax: debounceMaxMs.map { .milliseconds($0) })
        }
        var options = JobOptions(
            attemptsMax: maxAttempts, priority: priority, subject: subject, run: run, replyTo: replyTo,
            correlationID: correlationId)
        options.backoff = backoff.map { .fixed($0 == "fixed 1h" ? .hours(1) : .milliseconds(100)) }
        options.deadline = deadlineMs.map { .milliseconds($0) }
        options.expiry = expiresInMs.map { .after(.milliseconds($0)) }
        options.group = group.map {
            JobGroup($0, onFailure: groupFailure == "skip" ? .skip : .block, debounce: debounce)
        }
        return options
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

    private func hangUp() { shutdown(socket.fileDescriptor, Int32(SHUT_RDWR)) }

    func perform(_ script: Script) async throws -> Double {
        defer { hangUp() }
        var lastError: any Error = OwnError()
        var order = try await ask([
            "job": context.key, "attempt": "\(context.attempt)", "version": "\(script.version)",
            "key": "\(context.type.subsystem)/\(context.idempotencyKey)",
        ])
        while true {
            switch order.verb {
            case "raise": throw lastError
            case "return-nan": return .nan
            case "return", "fail", "snooze":
                try end(order)
                return 0
            case "block": order = try await ask(["result": "ok"], isStubborn: true)
            default:
                var result: String
                do {
                    result = try await obey(order)
                } catch let suspension as JobSuspension {
                    if let name = order.then { _ = try await obey(Order(verb: "step", name: name)) }
                    throw suspension
                } catch {
                    (lastError, result) = (error, JobFailure(error).code)
                }
                order = try await ask(["result": result])
            }
        }
    }

    private func end(_ order: Order) throws {
        if order.verb == "snooze" { throw JobSnooze(for: .milliseconds(order.ms ?? 0)) }
        guard order.verb == "fail" else { return }
        let message = order.name ?? "as ordered"
        if order.kind == "own" { throw OwnError(message: message) }
        throw JobFailure(order.kind == "permanent" ? .permanent : .transient, code: "puppet", message: message)
    }

    /// Returns `ok`. For `first`, it returns the name of the winner.
    private func obey(_ order: Order) async throws -> String {
        let (name, branches) = (order.name ?? "", order.branches ?? [])
        switch (order.verb, order.job) {
        case ("step", _) where order.beside == true: try await stepBesideFailure(name)
        case ("step", _):
            let retry = order.attempts.map { RetryPolicy(backoff: .fixed(.milliseconds(100)), attemptsMax: $0) }
            let undo: Undo<Void>? = try Self.undo(order.undo, in: context)
            try await context.step(
                name, isRepeatable: order.once != true, retry: retry, formerly: order.formerly,
                isInserted: order.inserted == true, undo: undo
            ) { (step: JobStep) -> Void in
                try end(await ask(["body": step.idempotencyKey]))
            }
        case ("all", _):
            let _: [String] = try await context.all(name, branches) { (wait: Order) -> String in
                try await self.branch(wait)
            }
        case ("first", _):
            return try await context.first(
                name, { try await self.branch(branches[0]) }, { try await self.branch(branches[1]) })
        case ("removed", _): try await context.removed(name)
        case ("sleep", _): try await context.sleep(name, for: .milliseconds(order.ms ?? 0))
        case ("sleep-until", _):
            try await context.sleep(name, until: Date(timeIntervalSinceNow: Double(order.ms ?? 0) / 1_000))
        case ("signal", _):
            try await context.signal(JobSignal<RawJSON>(name), within: order.ms.map { .milliseconds($0) })
        case ("call", let child?):
            let undo: Undo<RawJSON>? = try Self.undo(order.undo, in: context)
            try await context.call(
                name, JobType(validating: child.type), JSONLiteral(child.payload), key: child.key,
                options: child.options,
                undo: undo)
        case ("enqueue", let child?):
            var job = try Job(child.payload, key: child.key ?? "child", options: child.options)
            job.type = try JobType(validating: child.type)
            let after = (child.after ?? []).map {
                $0.onFailure == true ? Upstream($0.job, onFailure: true) : Upstream($0.job, always: $0.always == true)
            }
            try await context.enqueue([job], after: after, before: order.before)
        default: fatalError("unknown order \(order)")
        }
        return "ok"
    }

    private func branch(_ wait: Order) async throws -> String {
        _ = try await obey(wait)
        return wait.name ?? ""
    }

    /// An undo runs after its handler has ended, so it has a connection of its own.
    private static func undo<Value>(_ form: String?, in context: JobContext) throws -> Undo<Value>? {
        guard let form else { return nil }
        if form == "call" {
            let type = try JobType(validating: "\(context.type.subsystem).work.v1")
            return Undo<Value>.call(type, { (_: Value) -> JSONLiteral in ["name": "undo", "version": 0] })
        }
        return Undo<Value>.step(isRepeatable: form != "once") { (_: Value, step: JobStep) in
            let puppet = try Puppet(context)
            defer { puppet.hangUp() }
            try puppet.end(await puppet.ask(["job": context.key, "undo": step.name, "body": step.idempotencyKey]))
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
