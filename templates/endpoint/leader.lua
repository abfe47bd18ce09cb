-- Over several hosts: which node may be trusted as the primary. A node that is cut off still calls itself so.
--
-- etcd's leader key decides, read from a majority, so a Patroni whose API is silent costs no session. If etcd does not
-- answer or has no key, Patroni decides: in its failsafe mode a primary goes on while it reaches every other node.

local LEADER_KEY = os.getenv("HAOP_LEADER_KEY") -- in Base64; nil on one machine
local REST_OFFSET = tonumber(os.getenv("HAOP_REST_OFFSET") or "0")
local BASE64 = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
local ASK_SECONDS, ANSWER_SECONDS = 1, 2
local MISSES = 2 -- rounds without a confirmation, after which there is no leader

local leader -- its name
local first_voter = 1 -- the last member of etcd that has answered

local function decoded(text)
    local bits, count, bytes = 0, 0, {}
    for letter in text:gmatch("[^=]") do
        bits, count = (bits << 6 | BASE64:find(letter, 1, true) - 1) & 0xffff, count + 6
        if count >= 8 then
            count = count - 8
            bytes[#bytes + 1] = string.char(bits >> count & 255)
        end
    end
    return table.concat(bytes)
end

-- The body of an answer with the status 200, or nil. Lua has no client certificate; the listener "relay" adds it.
local function request(address, port, line, body)
    local socket, is_ipv6 = core.tcp(), address:find(":")
    socket:settimeout(ANSWER_SECONDS)
    local answer = socket:connect("unix@" .. FOLDER .. "relay-" .. os.getenv("HAOP_PORT"))
        and socket:send(("PROXY %s %s 1 %d\r\n%s HTTP/1.0\r\nContent-Length: %d\r\n\r\n%s"):format(
            is_ipv6 and "TCP6 ::1" or "TCP4 127.0.0.1", address, port, line, #body, body))
        and (socket:receive("*l") or ""):match("^HTTP/%S+ 200")
        and (socket:receive("*a") or "")
    socket:close()
    return answer or nil
end

local function leader_in_etcd()
    local voters = {}
    for address, port in (read("voters") or ""):gmatch("(%S+) (%d+)\n") do voters[#voters + 1] = { address, tonumber(port) } end
    for step = 0, #voters - 1 do
        local number = (first_voter + step - 1) % #voters + 1
        local answer = request(voters[number][1], voters[number][2], "POST /v3/kv/range", '{"key":"' .. LEADER_KEY .. '"}')
        if answer then
            first_voter = number
            local value = answer:match('"value": ?"([%w+/=]+)"')
            return value and decoded(value)
        end
    end
end

local function leader_of_patroni()
    for _, node in ipairs(nodes) do
        local is_candidate = node.address and (node.role == "primary" or node.name == leader)
        if is_candidate and request(node.address, tonumber(node.port) + REST_OFFSET, "GET /primary", "") then return node.name end
    end
end

local function has_unconfirmed_primary()
    for _, node in ipairs(nodes) do
        if node.role == "primary" and node.name ~= leader and now() - node.primary_since < ANSWER_SECONDS then return true end
    end
end

local function watch_leader(update)
    local misses = 0
    while true do
        local confirmed = leader_in_etcd() or leader_of_patroni()
        misses = confirmed and 0 or misses + 1
        if confirmed or misses >= MISSES then leader = confirmed end
        update()
        local asked_at = now()
        repeat core.msleep(50) until now() - asked_at > ASK_SECONDS or has_unconfirmed_primary()
    end
end

