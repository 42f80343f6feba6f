import NIOCore
import NIOPosix

/// The command line of HAProxy's master process. It passes commands on to the workers, which carry the traffic.
struct MasterSocket {
    struct Command {
        let text: String
        /// How the answer begins if the command succeeds. If there are none, it must be empty.
        let answers: [String]

        init(_ text: String, _ answers: [String] = []) { (self.text, self.answers) = (text, answers) }
    }

    struct Processes {
        let master: Int32
        let worker: Int32?
        /// Workers from before a reload that still have connections.
        let old: [Int32]
    }

    let path: String

    private static let timeout = TimeAmount.seconds(20)
    private static let answerBytesMax = 256 << 20
    /// A command must fit into HAProxy's buffer of 16 KB.
    private static let commandBytesMax = 14_000

    func ask(_ text: String) async throws -> String {
        let connection: NIOAsyncChannel<ByteBuffer, ByteBuffer>
        do {
            connection = try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
                .connect(unixDomainSocketPath: path) { channel in
                    channel.eventLoop.makeCompletedFuture {
                        let wrapped = try NIOAsyncChannel<ByteBuffer, ByteBuffer>(
                            wrappingChannelSynchronously: channel,
                            configuration: .init(isOutboundHalfClosureEnabled: true))
                        // If connecting fails, it must not be released before its channel is closed. NIO would end the process.
                        channel.closeFuture.whenComplete { _ in withExtendedLifetime(wrapped) {} }
                        return wrapped
                    }
                }
        } catch {
            throw GatewayError("cannot reach HAProxy: \(error); it must run with -W -S \(path)")
        }
        let channel = connection.channel
        let timer = channel.eventLoop.scheduleTask(in: Self.timeout) {
            channel.pipeline.fireErrorCaught(GatewayError("HAProxy does not answer; check whether it is stopped"))
            channel.close(promise: nil)
        }
        defer { timer.cancel() }
        return try await connection.executeThenClose { inbound, outbound in
            try await outbound.write(ByteBuffer(string: text + "\n"))
            outbound.finish()
            var answer = ByteBuffer()
            for try await part in inbound {
                answer.writeImmutableBuffer(part)
                guard answer.readableBytes <= Self.answerBytesMax else {
                    throw GatewayError("HAProxy's answer is too long")
                }
            }
            return String(buffer: answer)
        }
    }

    @discardableResult
    func run(_ command: Command, in worker: Int32) async throws -> String {
        let answer = try await ask("@!\(worker) \(command.text)")
        guard command.answers.isEmpty ? answer == "\n" : command.answers.contains(where: { answer.hasPrefix($0) })
        else {
            throw GatewayError(
                "HAProxy refused '\(command.text.prefix { $0 != "\n" })': \(answer.prefix { $0 != "\n" })")
        }
        return answer
    }

    func processes() async throws -> Processes {
        var (section, found): (Substring, [Substring: [Int32]]) = ("master", [:])
        for line in try await ask("show proc").split(separator: "\n") {
            if line.hasPrefix("# ") { section = line.dropFirst(2) }
            if let id = Int32(line.prefix { $0 != " " }) { found[section, default: []].append(id) }
        }
        guard let master = found["master"]?.first else {
            throw GatewayError("HAProxy did not list its processes; \(path) must be its master socket (-S)")
        }
        return Processes(master: master, worker: found["workers"]?.first, old: found["old workers"] ?? [])
    }

    /// Requests see either the old map or the new one.
    func replace(map: String, with lines: [String], in worker: Int32) async throws {
        let version = try await run(.init("prepare map \(map)", ["New version created"]), in: worker).filter(\.isNumber)
        var parts: [String] = []
        for line in lines {
            if parts.last.map({ $0.utf8.count + line.utf8.count > Self.commandBytesMax }) ?? true { parts.append("") }
            parts[parts.count - 1] += line
        }
        for part in parts { try await run(.init("add map @\(version) \(map) <<\n\(part)"), in: worker) }
        try await run(.init("commit map @\(version) \(map)"), in: worker)
    }
}
