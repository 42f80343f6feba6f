import RawAMQP
import SystemThreads
import TestSupport

/// A broker that answers every call and accepts every message but confirms none. RabbitMQ behaves like this while a queue has no
/// leader. It serves connections one after another until it is released.
final class MuteBroker: Sendable {
    private let listener: LoopbackSocket
    var port: Int { Int(listener.port) }

    init() throws {
        let listener = try LoopbackSocket.listening()
        self.listener = listener
        try SystemThread.start("mute-broker") {
            // The thread ends when the listener closes. A connection ends when the client closes it.
            while let connection = try? listener.accept() { try? Self.serve(connection) }
        }
    }

    deinit { listener.shutdown() }

    private static func serve(_ connection: LoopbackSocket) throws {
        _ = try connection.receive(exactly: 8)
        // connection.start: version 0-9, no properties, mechanisms, locales.
        try answer(connection, 10, 10, on: 0, [0, 9] + Wire.int32(0) + Wire.long("PLAIN") + Wire.long("en_US"))
        while true {
            let head = try connection.receive(exactly: 7)
            let size = head[3...6].reduce(0) { $0 << 8 | Int($1) }
            let payload = try connection.receive(exactly: size + 1)
            guard head[0] == 1 else { continue }
            let channel = head[2]
            // The class and the method.
            switch (payload[1], payload[3]) {
            // connection.start-ok, connection.open, channel.open, confirm.select, channel.close and connection.close.
            case (10, 11): try answer(connection, 10, 30, on: 0, Wire.int16(100) + Wire.int32(131_072) + Wire.int16(0))
            case (10, 40): try answer(connection, 10, 41, on: 0, [0])
            case (20, 10): try answer(connection, 20, 11, on: channel, Wire.int32(0))
            case (85, 10): try answer(connection, 85, 11, on: channel)
            case (20, 40): try answer(connection, 20, 41, on: channel)
            case (10, 50): return try answer(connection, 10, 51, on: 0)
            default: break
            }
        }
    }

    private static func answer(
        _ connection: LoopbackSocket, _ group: UInt8, _ method: UInt8, on channel: UInt8, _ arguments: [UInt8] = []
    ) throws {
        let head: [UInt8] = [1, 0, channel] + Wire.int32(UInt32(4 + arguments.count))
        try connection.send(head + [0, group, 0, method] + arguments + [0xCE])
    }
}
