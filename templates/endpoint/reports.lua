-- The roles of the nodes. For each, endpoint.sh keeps a psql that reads a named pipe, and writes its answers to a file.

local SILENT_SECONDS = 0.4 -- a hung server accepts connections, but never responds
local STUCK_SECONDS = 5 -- without a report, after which the session is renewed: an answer may have been lost
local PREFIX = os.getenv("HAOP_LEADS_TO") .. "-" -- of the files

local nodes = {} -- by the number of their server in HAProxy
local rounds = 0 -- of questions
local written_at = 0 -- when a primary's WAL was last seen to grow
local listed -- the nodes of haop.toml, as endpoint.sh knows them

local function note_report(node, line)
    local was = node.role
    updated_at = nil -- a client that polls must not be admitted by a decision from before this report
    node.line, node.answered, node.asked_at, node.heard_at = line, node.asked, nil, now()
    node.name, node.role = line:match("^(%S+) (%S+)")
    if node.role == "primary" and was ~= "primary" then node.primary_since = now() end
    if node.role == "standby" then node.streamed = now() end
    local timeline, position, address, port = line:match("^%S+ %S+ (%x+) (%S+) (%S+) (%d+) ")
    if not timeline then return end
    if position ~= node.position then written_at = now() end
    node.timeline, node.position, node.address, node.port = tonumber(timeline, 16), position, address, port
end

local function read_nodes()
    for number = 1, 64 do
        local line = read(PREFIX .. number)
        if not line then return end
        if not nodes[number] then
            if line:sub(-1) ~= "\n" then return end
            nodes[number] = { server = core.backends.nodes.servers["node" .. number], streamed = 0, asked = 0, closed_at = 0 }
        end
        -- Without its end, the line is being written.
        if line ~= nodes[number].line and line:sub(-1) == "\n" then note_report(nodes[number], line) end
    end
end

-- For reading, too: then opening does not wait for a reader, and writing does not fail without one.
local function open_pipe(name)
    local pipe = io.open(FOLDER .. PREFIX .. name .. ".pipe", "r+")
    if pipe then pipe:setvbuf("no") end
    return pipe
end

-- psql ends at the end of its input. If its server hangs, it keeps the open question instead.
local function close_session(node)
    if not node.pipe then return end
    node.pipe:close()
    node.pipe, node.closed_at = nil, now()
    if node.role == "gone" then node.asked_at = nil end
end

-- A node has at most one open question, so its pipe cannot fill up. A new session reports without being asked.
local function ask(node, number)
    if node.pipe and now() - node.heard_at > STUCK_SECONDS then close_session(node) end
    local is_new = not node.pipe
    if is_new then
        if now() - node.closed_at < 0.1 then return end -- else psql would not notice that it was closed
        node.pipe, node.heard_at = open_pipe(number), now()
    end
    if not node.pipe or node.asked_at or (node.role == "gone" and not is_new) then return end
    if node.role ~= "gone" then node.pipe:write("EXECUTE report \\g " .. PREFIX .. number .. "\n") end
    node.asked, node.asked_at = rounds, now()
end

local function ask_nodes()
    rounds = rounds + 1
    for number, node in ipairs(nodes) do ask(node, number) end
end

local function wake_watcher()
    local pipe = open_pipe("nodes")
    if pipe then pipe:write("\n"); pipe:close() end
end

local function follow_new_nodes()
    local before = listed
    listed = read("/nodes", os.getenv("HAOP_SECRETS"))
    if listed ~= before then wake_watcher() end
end

local function is_silent(node, seconds) return node.asked_at and now() - node.asked_at >= (seconds or SILENT_SECONDS) end

