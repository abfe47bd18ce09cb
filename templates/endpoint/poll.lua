-- A shortcut for logins. A node answers in half a millisecond, but a file cannot wake HAProxy, and its shortest timer takes
-- two. So one client at a time polls, while HAProxy goes on serving the others.

local POLL_SECONDS = 0.0015
local POLL_TURNS = 200 -- for a client that has left, HAProxy does not yield, and its clock stands still
-- If the nodes are far away or no processor is free, polling only wastes time. Then clients use the timer for a while.
local POLL_MISSES, POLL_PAUSE_SECONDS = 5, 0.5

local polls_after, misses = 0, 0

-- Returns whether the node has answered the present round of questions in time.
local function poll(node, deadline)
    local round = rounds
    for _ = 1, POLL_TURNS do
        if node.answered >= round or node.role == "gone" then return true end
        if now() > deadline then return false end
        core.yield()
        read_nodes()
    end
    return false
end

local function poll_answers()
    if not target or now() < polls_after then return end
    local deadline = now() + POLL_SECONDS
    polls_after = deadline
    -- Only the target's answer admits a client. In a series of logins the other nodes must not take its processor.
    local is_series = now() - used_at < WRITING_MS / 1000
    read_nodes()
    rounds = rounds + 1
    for number, node in ipairs(nodes) do
        if node == target or not is_series then ask(node, number) end
    end
    if poll(target, deadline) then polls_after, misses = 0, 0 else misses = misses + 1 end
    if misses == POLL_MISSES then polls_after, misses = now() + POLL_PAUSE_SECONDS, 0 end
    for number, node in ipairs(nodes) do
        if not is_series then poll(node, deadline) elseif node ~= target then ask(node, number) end
    end
end

